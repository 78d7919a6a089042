//! Admission of nodes.

use super::*;

fn start(instance: u128, incarnation: u64, run: u64, log_end: u64) -> NodeStart {
    NodeStart { instance, incarnation, run, log_end: LogIndex(log_end) }
}

impl TestFs {
    fn with_members(members: &[u64]) -> TestFs {
        let mut fs = TestFs::new();
        fs.members(members);
        fs
    }

    fn members(&mut self, members: &[u64]) {
        let index = self.stamp().index;
        self.state.set_members(index, members);
        self.state.check().unwrap();
    }

    fn start_node(&mut self, node: u64, start: NodeStart) -> Outcome {
        self.propose(Command::Node(NodeCommand::Start { node, start }))
    }

    fn report_durable(&mut self, node: u64, run: u64, upto: u64) {
        let noted = vec![NodeHolds { node, run, upto: LogIndex(upto) }];
        self.propose(Command::Node(NodeCommand::Holds(noted))).unwrap();
    }

    fn allocate(&mut self) -> u64 {
        match self.propose(Command::Node(NodeCommand::Allocate)) {
            Ok(Reply::Node(node)) => node,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_wiped_directory_and_an_old_copy_are_rejected_and_a_restart_is_admitted() {
    let mut fs = TestFs::with_members(&[1, 2, 3]);
    fs.start_node(2, start(7, 5, 50, 0)).unwrap();
    assert_eq!(fs.state.check_start(2, &start(7, 5, 50, 0)), Ok(()), "the same run connects again");
    assert_eq!(fs.state.check_start(2, &start(7, 6, 60, 0)), Ok(()), "a restart");
    assert_eq!(fs.state.check_start(2, &start(8, 1, 10, 0)), Err(RejectionReason::Wiped { node: 2 }));
    // A copy made before the known start gets the same incarnation with another run, or a lower one.
    assert_eq!(
        fs.state.check_start(2, &start(7, 5, 51, 9)),
        Err(RejectionReason::OldStart { node: 2, found: 5, known: 5 })
    );
    assert_eq!(
        fs.state.check_start(2, &start(7, 4, 40, 9)),
        Err(RejectionReason::OldStart { node: 2, found: 4, known: 5 })
    );
    // Such a start cannot be recorded either.
    for rejected in [start(8, 9, 90, 9), start(7, 5, 51, 9), start(7, 4, 40, 9)] {
        assert_eq!(fs.start_node(2, rejected), Err(Refusal::NotPermitted));
    }
    assert_eq!(fs.state.node_start(2), Some(&start(7, 5, 50, 0)));
}

#[test]
fn a_copy_made_during_the_last_run_is_recognized_by_the_end_of_its_log() {
    let mut fs = TestFs::with_members(&[1, 2]);
    fs.start_node(2, start(7, 1, 10, 0)).unwrap();
    (0..20).for_each(|_| drop(fs.propose(Command::Tick)));
    fs.report_durable(2, 10, 15);
    assert_eq!(
        fs.state.check_start(2, &start(7, 2, 20, 14)),
        Err(RejectionReason::OldLog { node: 2, found: 14, known: 15 })
    );
    assert_eq!(fs.state.check_start(2, &start(7, 2, 20, 15)), Ok(()));
    assert_eq!(
        fs.state.check_start(2, &start(7, 1, 10, 0)),
        Ok(()),
        "the log of the known run has grown since its start"
    );
    // Ignored: lower indexes, other runs, and entries that are not committed.
    fs.report_durable(2, 10, 12);
    fs.report_durable(2, 11, 20);
    fs.report_durable(2, 10, 1000);
    assert_eq!(fs.state.node_holds(2), LogIndex(15));
    fs.start_node(2, start(7, 2, 20, 16)).unwrap();
    fs.report_durable(2, 10, 18);
    assert_eq!(fs.state.node_holds(2), LogIndex(15), "reports of the earlier run are ignored");
}

#[test]
fn node_ids_are_never_reused_and_a_removed_node_stays_removed() {
    let mut fs = TestFs::with_members(&[1, 2, 5]);
    assert_eq!(fs.state.check_start(6, &start(1, 1, 1, 0)), Ok(()), "unknown so far");
    let six = fs.allocate();
    assert_eq!(six, 6);
    assert_eq!(fs.state.check_start(six, &start(1, 1, 1, 0)), Ok(()), "allocated, but not yet a member");
    assert_eq!(fs.start_node(six, start(1, 1, 1, 0)), Err(Refusal::NotPermitted));
    fs.members(&[1, 2, 5, six]);
    fs.start_node(six, start(1, 1, 1, 0)).unwrap();
    fs.members(&[1, 2, six]);
    assert_eq!(fs.state.check_start(5, &start(1, 9, 9, 900)), Err(RejectionReason::Removed { node: 5 }));
    assert_eq!(
        fs.state.node_start(six),
        Some(&start(1, 1, 1, 0)),
        "its record is not affected by changes of other members"
    );
    fs.members(&[1, 2]);
    assert_eq!(fs.state.check_start(six, &start(1, 2, 2, 0)), Err(RejectionReason::Removed { node: six }));
    assert_eq!(fs.allocate(), 7);
}

#[test]
fn the_horizon_never_falls_and_counts_only_for_the_current_members() {
    let mut fs = TestFs::with_members(&[1, 2]);
    fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
    assert_eq!(fs.propose(Command::Node(NodeCommand::AllocateWitness)), Ok(Reply::Node(3)));
    fs.members(&[1, 2, 3]);
    let membership = fs.state.applied();
    let cover = |index| {
        let horizon = LogIndex(index);
        Command::Node(NodeCommand::Cover(Coverage { membership, snapshots: [(2, horizon)].into(), horizon }))
    };
    fs.propose(cover(2)).unwrap();
    fs.propose(cover(1)).unwrap();
    assert_eq!([1, 2, 3].map(|node| fs.state.covered_by(node)), [Some(LogIndex(0)), Some(LogIndex(2)), None]);
    fs.members(&[1, 2]);
    assert_eq!(fs.propose(cover(3)), Err(Refusal::Invalid));
    assert_eq!(fs.state.horizon(), LogIndex(2));
    assert!(fs.state.is_witness(3), "a removed witness still lacks the data");
}
