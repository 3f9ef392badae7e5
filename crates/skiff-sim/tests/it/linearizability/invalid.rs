//! Histories that are not linearizable. The number after each name is the index of the first
//! operation whose response cannot be explained.

use super::operations::{
    add, assert_violation, cas, create, on_key, read, read_empty, unknown_add, unknown_cas,
    unknown_read, unknown_write, write,
};

macro_rules! invalid {
    ($($(#[$comment:meta])* $name:ident: $culprit:literal: $($observed:expr),+ ;)+) => {$(
        $(#[$comment])*
        #[test]
        fn $name() {
            assert_violation($culprit, &[$($observed),+]);
        }
    )+};
}

invalid! {
    stale_read_after_write_acknowledged: 1: write(5, 0, 10), read_empty(20, 30);
    stale_read_of_the_previous_value: 2: write(1, 0, 10), write(2, 20, 30), read(1, 40, 50);
    stale_read_by_one_of_two_readers:
        3: write(1, 0, 10), write(2, 20, 30), read(2, 40, 50), read(1, 45, 55);
    read_sees_new_and_the_next_one_old_during_a_write: 2: write(5, 0, 100), read(5, 10, 20), read_empty(30, 40);
    // The write is still in flight, so only the second read exposes the violation.
    read_sees_new_and_a_later_client_old: 3: write(1, 0, 10), write(2, 20, 100), read(2, 30, 40), read(1, 50, 60);
    read_of_a_value_never_written: 1: write(1, 0, 10), read(9, 20, 30);
    read_of_a_value_before_its_write_is_invoked: 0: read(1, 0, 10), write(1, 20, 30);
    acknowledged_write_vanishes: 2: write(1, 0, 10), read(1, 20, 30), read_empty(40, 50);
    // Between the two reads nothing wrote 1 again.
    overwritten_value_reappears:
        4: write(1, 0, 10), write(2, 20, 60), read(1, 25, 30), read(2, 35, 40), read(1, 50, 55);
    two_readers_disagree_on_the_order_of_overlapping_writes:
        5: write(1, 0, 50), write(2, 0, 50), read(1, 10, 20), read(2, 10, 20), read(2, 30, 40), read(1, 30, 41);
    overlapping_writes_end_with_a_third_value: 2: write(1, 0, 20), write(2, 0, 20), read_empty(30, 40);
    // The write of 2 returned before the write of 3 began, so 2 cannot be read after 3.
    earlier_write_overtakes_a_later_one_that_was_seen:
        4: write(1, 0, 10), write(2, 20, 30), write(3, 40, 90), read(3, 50, 60), read(2, 70, 80);
    response_just_before_an_invocation_fixes_the_order: 2: write(1, 0, 9), write(2, 10, 20), read(1, 30, 40);

    unknown_write_seen_then_unseen: 3: write(1, 0, 10), unknown_write(2, 20), read(2, 30, 40), read(1, 50, 60);
    unknown_write_seen_before_its_invocation: 0: read(5, 0, 10), unknown_write(5, 20);
    // The first read shows that the write took effect, so it cannot take effect again.
    unknown_write_happens_twice: 3: unknown_write(1, 0), read(1, 10, 20), write(2, 30, 40), read(1, 50, 60);
    reads_alternate_between_two_unknown_writes:
        4: unknown_write(1, 0), unknown_write(2, 0), read(1, 10, 20), read(2, 30, 40), read(1, 50, 60), read(2, 70, 80);
    two_equal_unknown_writes_happen_three_times:
        6: unknown_write(1, 0), unknown_write(1, 0), read(1, 10, 20), write(2, 30, 40), read(1, 50, 60), write(3, 70, 80), read(1, 90, 99);
    unknown_read_does_not_write: 1: unknown_read(0), read(1, 10, 20);

    lost_update_by_two_cas_of_the_same_value:
        2: write(1, 0, 10), cas(1, 2, true, 20, 40), cas(1, 3, true, 20, 41);
    cas_succeeds_despite_a_mismatch: 1: write(1, 0, 10), cas(2, 3, true, 20, 30);
    cas_refused_despite_a_match: 1: write(1, 0, 10), cas(1, 2, false, 20, 30);
    refused_cas_has_set_its_value: 2: write(1, 0, 10), cas(3, 2, false, 20, 30), read(2, 40, 50);
    create_succeeds_twice: 1: create(1, true, 0, 10), create(2, true, 20, 30);
    unknown_cas_takes_effect_despite_a_mismatch:
        2: write(1, 0, 10), unknown_cas(7, 2, 20), read(2, 30, 40);
    unknown_write_is_invoked_too_late_to_explain_a_refused_cas:
        1: write(1, 0, 10), cas(1, 3, false, 20, 30), unknown_write(7, 35);
    // The failed compare-and-set forces the unknown write to precede the write of 2.
    unknown_write_explains_a_refused_cas_and_cannot_be_read_later:
        4: write(1, 0, 10), unknown_write(7, 15), cas(1, 3, false, 20, 30), write(2, 40, 50), read(7, 60, 70);

    second_addition_misses_the_first: 1: add(1, 1, 0, 10), add(1, 1, 20, 30);
    overlapping_additions_have_the_same_sum: 1: add(1, 1, 0, 30), add(1, 1, 0, 31);
    addition_counted_twice: 1: add(1, 1, 0, 10), read(2, 20, 30);
    unknown_addition_counted_twice: 2: unknown_add(1, 0), read(1, 10, 20), read(2, 30, 40);
    no_choice_of_unknown_additions_has_this_sum: 3: unknown_add(1, 0), unknown_add(2, 0), unknown_add(4, 0), read(8, 10, 20);
    unknown_addition_is_undone: 2: unknown_add(4, 0), add(1, 5, 10, 20), read(1, 30, 40);

    one_bad_key_among_good_ones:
        2: write(1, 0, 10), on_key(2, write(1, 0, 10)), on_key(2, read_empty(20, 30)), read(1, 40, 50);
}
