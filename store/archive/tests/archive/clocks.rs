//! Tests archives that were written under a wrong clock.

use engram_archive::*;

use crate::model::*;

/// Archives values at times after the first snapshot, and returns the time of that snapshot.
fn archive_at(world: &World, shares_a_file: bool, values: &[(&str, i64)]) -> i64 {
    let store = world.create_store();
    let (writer, start_ms) = (world.start(&store, settings()), world.now_ms());
    for (value, after_ms) in values {
        store.put_at(value.as_bytes(), start_ms + after_ms);
        if !shares_a_file {
            world.step(&writer, SECOND);
        }
    }
    world.step(&writer, SECOND);
    start_ms
}

fn list_notes(world: &World, time_ms: i64) -> Vec<String> {
    fetch(&world.open(), None, Target::Time(time_ms)).expect("a state").1.notes
}

#[test]
fn a_restore_has_the_writes_after_a_clock_that_was_ahead() {
    for shares_a_file in [false, true] {
        let world = World::default();
        let values = [("a", 10), ("ahead", CENTURY_MS), ("today", 30), ("last", 50)];
        let start_ms = archive_at(&world, shares_a_file, &values);
        let after = Target::Time(start_ms + 40);
        assert_eq!(world.restore(after), "today");
        assert_eq!(world.restore(Target::Time(start_ms + 60)), "last");
        assert!(list_notes(&world, start_ms + 40).is_empty());
        assert_has(&list_notes(&world, start_ms + 20)[0], "a clock was wrong after revision 2");
        assert_eq!(world.open().journal(&query_journal(None, after)).unwrap().end.revision, 4);
    }
}

#[test]
fn a_time_that_a_timeline_passes_twice_is_rejected() {
    for shares_a_file in [false, true] {
        let world = World::default();
        let values = [("a", 10), ("ahead", 50_000), ("today", 30), ("last", 50)];
        let start_ms = archive_at(&world, shares_a_file, &values);
        assert_has(world.restore(Target::Time(start_ms + 40)), "can mean revision 2 or revision 4");
    }
}

#[test]
fn a_timeline_that_began_under_a_clock_that_was_ahead_has_the_later_times() {
    let (world, store) = create_with_error(CENTURY_MS);
    let writer = world.start(&store, settings());
    store.set_clock_error(0);
    world.archive(&store, &writer, "today");
    assert_eq!(world.restore(Target::Time(world.now_ms())), "today");
}

fn create_with_error(error_ms: i64) -> (World, std::sync::Arc<OneKeyStore>) {
    let world = World::default();
    let store = world.create_store();
    store.set_clock_error(error_ms);
    (world, store)
}

#[test]
fn a_start_with_a_clock_that_is_behind_changes_no_earlier_time_without_a_warning() {
    for has_gap in [false, true] {
        let (world, store) = create_with_error(0);
        let writer = world.start(&store, settings());
        let before = world.archive(&store, &writer, "precious").time_ms + 500;
        world.archive(&store, &writer, "deleted");
        world.step(&writer, MINUTE);
        stop(writer);
        world.pass(HOUR);
        let (down, writer) = (world.now_ms() - 1000, {
            store.set_clock_error(-DAY_MS / 3);
            if has_gap {
                store.lose_changes();
            }
            world.start(&store, settings())
        });
        world.archive(&store, &writer, "behind");
        store.set_clock_error(0);
        world.archive(&store, &writer, "today");
        if has_gap {
            assert_has(world.restore(Target::Time(before)), "choose one with --timeline");
        } else {
            assert_eq!(world.restore(Target::Time(before)), "precious");
            assert_has(&list_notes(&world, before)[0], "a clock was wrong");
        }
        assert_has(&list_notes(&world, down)[0], "it may have writes after");
    }
}

#[test]
fn a_wrong_clock_neither_hastens_nor_delays_pruning_even_after_restarts() {
    for errors_ms in [[0, 30 * DAY_MS], [30 * DAY_MS, 0], [0, -30 * DAY_MS], [CENTURY_MS, -DAY_MS]]
    {
        let ((world, store), mut points) = (create_with_error(0), Vec::new());
        for day in 0..12 {
            store.set_clock_error(errors_ms[day / 3 % 2]);
            let writer = world.start(&store, settings());
            points.extend(world.archive_every((&store, &writer), DAY, 1));
            stop(writer);
            let oldest = Target::Revision(points[day.saturating_sub(7)].revision);
            assert_eq!(world.restore(oldest), "filler", "{errors_ms:?} on day {day}");
        }
        assert_has(world.restore(Target::Revision(points[3].revision)), "before the first point");
    }
}

#[test]
fn a_time_past_the_end_is_restored_with_a_warning() {
    let (world, store) = create_with_error(0);
    let writer = world.start(&store, settings());
    world.archive(&store, &writer, "a");
    world.step(&writer, MINUTE);
    assert!(list_notes(&world, world.now_ms()).is_empty(), "the store was idle");
    assert_eq!(world.restore(Target::Time(world.now_ms() + 1)), "a");
    assert_has(&list_notes(&world, world.now_ms() + 1)[0], "any write between then and");
}
