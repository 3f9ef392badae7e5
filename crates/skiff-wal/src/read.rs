//! The read path, which runs beside the writer. The [`reader`] finds and checks entries, and gets
//! their bytes through the [`read_buffer`].

pub(crate) mod read_buffer;
pub(crate) mod reader;
