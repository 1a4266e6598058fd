//! The parts of the measurement that need no cluster.

use super::calls::{Call, Request, Requests};
use super::rows::Sharing::{Separate, Shared};
use super::*;

fn long_reads() -> Row {
    rows::select(&["get/200000/8".into()]).unwrap()[0]
}

#[test]
fn a_filter_selects_by_whole_parts() {
    let count = |filter: &str| rows::select(&[filter.into()]).ok().map(|rows| rows.len());
    assert_eq!(rows::select(&[]).unwrap().len(), 18);
    assert_eq!(count("put/100000/8"), Some(1));
    let counts = ["get", "put/100000/", "put/256/1", "put/2"].map(count);
    assert_eq!(counts, [Some(5), Some(2), Some(1), None]);
}

#[test]
fn only_rows_named_separate_have_a_client_for_each_caller() {
    let select = |filter: &str| {
        let rows = rows::select(&[filter.into()]).unwrap();
        Vec::from_iter(rows.iter().map(|row| (row.sharing, row.callers)))
    };
    assert_eq!(select("put/256/256"), [(Shared, 256)]);
    let separate = select("separate/put/256");
    assert_eq!(separate, [(Separate, 256), (Separate, 5000)]);
}

#[test]
fn each_key_that_is_read_was_written() {
    let filling = Requests::filling(long_reads(), Duration::MAX);
    let mut keys = Vec::new();
    while let Some((Request::Put(key, value), _)) = filling.next() {
        assert!(value.len() == 200_000 && keys.len() < 20);
        keys.push(key);
    }
    let reads = Requests::of(long_reads(), Duration::MAX);
    for _ in 0..1000 {
        assert!(matches!(reads.next(), Some((Request::Get(key), _)) if keys.contains(&key)));
    }
}

#[test]
fn a_read_fails_without_the_whole_value() {
    let reads = Requests::of(long_reads(), Duration::MAX);
    let replies = [Ok(Some(200_000)), Ok(Some(1)), Ok(None), Err("late".into())];
    let fails = replies.map(|reply| reads.finish(Duration::ZERO, reply).error.is_some());
    assert_eq!(fails, [false, true, true, true]);
}

#[test]
fn warm_up_errors_and_late_replies_are_reported_but_add_no_throughput() {
    let at = Duration::from_secs;
    let mut calls = [(0, 1), (0, 1), (1, 2), (2, 3), (0, 9)].map(|(begin, end)| Call {
        begin: at(begin),
        end: at(end),
        error: None,
    });
    calls[0].error = Some("refused".into());
    let figures = Figures::of_calls(&calls, at(2)..at(6));
    assert_eq!((figures.rate, figures.errors), (0.5, 1));
    assert_eq!((figures.median, figures.calls), (Some(1e9), 3));
    assert!(!figures.is_success());
}

#[test]
fn a_p99_needs_a_hundred_calls_and_a_success_needs_one() {
    let at = Duration::from_secs;
    let late = |_| Call {
        begin: at(0),
        end: at(9),
        error: None,
    };
    let judged = [0, 99, 100].map(|count| {
        let figures = Figures::of_calls(&Vec::from_iter((0..count).map(late)), at(2)..at(6));
        (figures.is_success(), figures.p99)
    });
    assert_eq!(judged, [(false, None), (true, None), (true, Some(9e9))]);
}

#[test]
fn cpu_shares_need_autogroup_and_no_cpu_cgroup() {
    // Each case has the contents of `sched_autogroup_enabled` and `/proc/self/cgroup`, the only
    // file that exists under `/sys/fs/cgroup`, and the expected result.
    for (setting, groups, file, has_shares) in [
        ("1\n", "0::/a/b", "c/cpu.weight", true),
        ("0\n", "0::/a/b", "c/cpu.weight", false),
        ("1\n", "0::/a/b", "a/cpu.weight", false),
        ("1\n", "0::/", "cpu.weight", false),
        ("1\n", "2:cpuset:/a\n1:cpu:/", "cpu", true),
        ("1\n", "1:cpu,cpuacct:/a", "cpu", false),
    ] {
        let read = |path: &Path| match path.file_name()?.to_str()? {
            "sched_autogroup_enabled" => Some(setting.into()),
            "cgroup" => Some(groups.into()),
            _ => (path == Path::new("/sys/fs/cgroup").join(file)).then(String::new),
        };
        assert_eq!(
            shares::check_scheduler(read).is_ok(),
            has_shares,
            "{groups}, {file}"
        );
    }
}

#[test]
fn errors_terms_and_peak_memory_cover_all_runs() {
    let turns = [(3.0, 0), (1.0, 7), (2.0, 0)].map(|(rate, trouble)| Figures {
        rate,
        errors: trouble as usize,
        new_terms: trouble,
        memory: Some(trouble),
        ..Figures::default()
    });
    let all = Figures::of_turns(turns.into());
    assert_eq!(all.rate, 2.0);
    assert_eq!((all.errors, all.new_terms, all.memory), (7, 7, Some(7)));
}

#[test]
fn a_ratio_needs_a_figure_of_both_stores() {
    let figures = |rate, p99| Figures {
        rate,
        p99,
        ..Figures::default()
    };
    let own = figures(6.0, Some(1.0));
    let ratios = [figures(2.0, Some(4.0)), figures(0.0, None)].map(|peer| own.ratios_to(&peer));
    assert_eq!(ratios, [[Some(3.0), Some(0.25)], [None, None]]);
}
