"""Each scenario causes one situation, and returns its figures. rows.py names them."""
