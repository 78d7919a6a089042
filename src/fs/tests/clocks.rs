//! The times of files while a leader's wall clock is wrong, and after its correction.

use super::*;

const HOUR_SECONDS: i64 = 3600;

/// Holds [N7].
#[test]
fn times_follow_a_corrected_clock_as_soon_as_the_cluster_is_upgraded() {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: CORRECTED_CLOCK_FORMAT - 1 })).unwrap();
    fs.clock_error = HOUR_SECONDS;
    let file = fs.file("f");
    fs.clock_error = 0;
    let frozen = fs.write(file, 0, 1);
    assert!(frozen.mtime.is_far_ahead_of(fs.state.clock), "old logs keep their results");

    fs.propose(Command::Node(NodeCommand::Raise { format: CORRECTED_CLOCK_FORMAT })).unwrap();
    let written = fs.write(file, 0, 1);
    assert_eq!(written.mtime, fs.state.clock);
    assert!(written.ctime > frozen.ctime, "mounts find the newest attributes by their ctime");
    let new = fs.file("new");
    assert_eq!(fs.stat(new).ctime, fs.state.clock);
}

/// Holds [N7].
#[test]
fn leaders_whose_clocks_differ_by_seconds_keep_the_order_of_times() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let times = [5, -5, 0, 5, -5].map(|error| {
        fs.clock_error = error;
        fs.write(file, 0, 1).mtime
    });
    assert!(times.is_sorted_by(|earlier, later| earlier < later), "{times:?}");
}

#[test]
fn the_ctime_of_a_restored_directory_does_not_fall() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    fs.clock_error = HOUR_SECONDS;
    let inner = fs.make_in(directory, "new", NewNode::Directory);
    let before = fs.stat(directory).ctime;
    fs.clock_error = 0;
    fs.run(Command::ExchangeEntries { directory, name: name("new"), inner }).unwrap();
    assert!(fs.stat(directory).ctime > before);
}
