//! Linearizable histories. A comment gives the order where it is not obvious.

use super::operations::{
    add, assert_linearizable, cas, create, on_key, read, read_empty, unknown_add, unknown_cas,
    unknown_read, unknown_write, write,
};

macro_rules! valid {
    ($($(#[$comment:meta])* $name:ident: $($observed:expr),* ;)+) => {$(
        $(#[$comment])*
        #[test]
        fn $name() {
            assert_linearizable(&[$($observed),*]);
        }
    )+};
}

valid! {
    empty_history: ;
    read_of_an_empty_register: read_empty(0, 10);
    read_after_write_acknowledged: write(5, 0, 10), read(5, 20, 30);
    read_during_a_write_sees_the_old_value: write(5, 0, 100), read_empty(10, 20);
    read_during_a_write_sees_the_new_value: write(5, 0, 100), read(5, 10, 20);
    // The read of 5 spans the other read, which is ordered first.
    overlapping_reads_during_a_write_see_new_and_old:
        write(5, 0, 100), read(5, 10, 60), read_empty(20, 50);
    sequential_reads_switch_to_the_new_value_once:
        write(5, 0, 100), read_empty(10, 20), read_empty(25, 30), read(5, 40, 50), read(5, 60, 70);
    first_of_two_overlapping_writes_wins: write(1, 0, 50), write(2, 10, 40), read(1, 60, 70);
    second_of_two_overlapping_writes_wins: write(1, 0, 50), write(2, 10, 40), read(2, 60, 70);
    // Order: write 2, write 1.
    two_readers_agree_on_the_order_of_overlapping_writes:
        write(1, 0, 50), write(2, 0, 50), read(2, 10, 20), read(2, 15, 25), read(1, 30, 40), read(1, 35, 45);
    // 1 is written, read, overwritten, and written again.
    value_written_twice_reappears:
        write(1, 0, 10), write(2, 20, 30), write(1, 40, 100), read(2, 45, 50), read(1, 60, 70);
    // Order: 1, 2, 1. The second write of 1 must not be placed early as if it were a no-op.
    write_of_the_current_value_is_needed_later:
        write(1, 0, 10),
        write(1, 20, 60),
        write(2, 30, 70),
        read(1, 80, 90);
    // Order: 1, 3, 2.
    three_overlapping_writes_with_one_valid_order:
        write(1, 0, 90), write(2, 0, 90), write(3, 0, 90), read(1, 5, 10), read(3, 15, 20), read(2, 100, 110);
    response_and_invocation_at_the_same_time_are_concurrent:
        write(1, 0, 10), write(2, 10, 20), read(1, 30, 40);
    an_operation_without_duration: write(1, 5, 5), read(1, 6, 6);

    unknown_write_seen_later: unknown_write(5, 0), read_empty(10, 20), read(5, 30, 40);
    unknown_write_never_seen: write(1, 0, 10), unknown_write(5, 20), read(1, 30, 40), read(1, 50, 60);
    // Order: 2, 1. The unknown write takes effect after a later write has returned.
    unknown_write_arrives_after_a_later_one_was_acknowledged:
        unknown_write(1, 0), write(2, 10, 20), read(2, 30, 40), read(1, 50, 60);
    unknown_writes_arrive_in_the_reverse_order:
        unknown_write(1, 0), unknown_write(2, 5), read(2, 10, 20), read(1, 30, 40);
    unknown_write_of_the_current_value: write(1, 0, 10), unknown_write(1, 20), read(1, 30, 40);
    // Order: 1, 2, unknown 1.
    unknown_write_brings_an_overwritten_value_back:
        write(1, 0, 10), unknown_write(1, 20), write(2, 30, 40), read(2, 50, 60), read(1, 70, 80);
    // Order: 3, 1, add, unknown 1. The order 1, 3, unknown 1, add reaches the same state, but
    // leaves no write for the last read.
    unknown_write_is_saved_for_when_it_is_needed:
        write(1, 0, 20), write(3, 10, 30), unknown_write(1, 15), add(2, 3, 40, 50), read(3, 52, 55), read(1, 60, 70);
    // Each read of 1 needs its own unknown write.
    two_equal_unknown_writes_surround_another_write:
        unknown_write(1, 0), unknown_write(1, 0), read(1, 10, 20), write(2, 30, 40), read(2, 50, 60), read(1, 70, 80);
    unknown_read_imposes_no_constraint: write(1, 0, 10), unknown_read(5), read(1, 20, 30);

    cas_of_the_current_value_succeeds: write(1, 0, 10), cas(1, 2, true, 20, 30), read(2, 40, 50);
    cas_of_another_value_is_refused: write(1, 0, 10), cas(3, 2, false, 20, 30), read(1, 40, 50);
    one_of_two_overlapping_cas_wins:
        write(1, 0, 10), cas(1, 2, true, 20, 40), cas(1, 3, false, 20, 40), read(2, 50, 60);
    // The second compare-and-set produces the value that the first expects.
    overlapping_cas_apply_in_reverse_order:
        write(1, 0, 10), cas(2, 3, true, 20, 60), cas(1, 2, true, 30, 50), read(3, 70, 80);
    cas_overlapping_the_write_it_expects_is_refused: write(1, 0, 50), cas(1, 2, false, 10, 40), read(1, 60, 70);
    create_in_an_empty_register: create(1, true, 0, 10), create(2, false, 20, 30), read(1, 40, 50);
    cas_to_the_same_value_twice:
        write(1, 0, 10), cas(1, 1, true, 20, 30), cas(1, 1, true, 40, 50), read(1, 60, 70);
    unknown_cas_explains_a_value: write(1, 0, 10), unknown_cas(1, 2, 20), read(1, 30, 40), read(2, 50, 60);
    // Order: 1, unknown 7, compare-and-set, 2. Only the compare-and-set observes the 7.
    unknown_write_explains_a_refused_cas:
        write(1, 0, 10), unknown_write(7, 15), cas(1, 3, false, 20, 30), write(2, 40, 50), read(2, 60, 70);
    // No read returns 2, but the unknown compare-and-set requires it.
    unknown_write_seen_only_by_an_unknown_cas: unknown_write(2, 0), unknown_cas(2, 3, 5), read(3, 10, 20);

    sums_of_overlapping_additions_fit_in_one_order: add(1, 6, 0, 50), add(2, 2, 0, 50), add(3, 5, 0, 50), read(6, 60, 70);
    unknown_addition_explains_a_larger_sum: add(1, 1, 0, 10), unknown_add(5, 20), add(1, 7, 30, 40);
    // Only the additions of 1 and 4 take effect.
    some_of_the_unknown_additions_explain_a_sum:
        unknown_add(1, 0), unknown_add(2, 0), unknown_add(4, 0), read(5, 10, 20), read(5, 30, 40);
    addition_wraps_on_overflow: write(u64::MAX, 0, 10), add(2, 1, 20, 30), read(1, 40, 50);

    keys_are_independent:
        write(1, 0, 10), on_key(2, read_empty(20, 30)), on_key(2, write(7, 40, 50)), read(1, 60, 70), on_key(2, read(7, 60, 70));
}
