//! The clients of the cluster: on which machines they run, with which release, and who changes what.

use super::problem::Problem;
use super::report::NodeReport;
use keelfs_base::text::printable;
use keelfs_fs::{Activity, ClientActivity, ClientKind, Load};
use keelfs_net::Release;
use serde::Serialize;
use std::collections::BTreeSet;

const UNREPORTED_RELEASE: &str = "before 0.7.0";

/// A mount, or another client that has just made changes. Control characters in its texts are escaped.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ClientReport {
    pub session: u64,
    pub machine: String,
    /// `mount /srv/shared`, or the name of a program.
    pub purpose: String,
    /// Only mounts report a release and options.
    pub release: Option<String>,
    pub options: Option<String>,
    #[serde(flatten)]
    pub rates: ChangeRates,
}

/// What one client does to a file, or to the entries of a directory.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PathReport {
    /// `None`: files without a name, such as those that were deleted since.
    pub path: Option<String>,
    pub machine: String,
    pub purpose: String,
    #[serde(flatten)]
    pub rates: ChangeRates,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct ChangeRates {
    pub changes_per_second: f64,
    pub bytes_per_second: f64,
}

impl ChangeRates {
    fn of(load: Load, ns: u64) -> ChangeRates {
        let seconds = ns.max(1) as f64 / 1e9;
        ChangeRates { changes_per_second: load.changes as f64 / seconds, bytes_per_second: load.bytes as f64 / seconds }
    }
}

/// A report for each client, the busiest one first.
pub fn clients(activity: &Activity) -> Vec<ClientReport> {
    activity.clients.iter().map(|client| client_report(client, activity.ns)).collect()
}

fn client_report(ClientActivity { session, label, kind, load }: &ClientActivity, ns: u64) -> ClientReport {
    let (machine, purpose) = parts_of(label);
    let (release, options) = match kind {
        ClientKind::Mount(mount) => (Some(&*mount.release), Some(&*mount.options)),
        ClientKind::OldMount => (Some(UNREPORTED_RELEASE), None),
        // An `UnknownMount` may be of any release: the cluster cannot store releases until all nodes are upgraded.
        ClientKind::UnknownMount | ClientKind::Other => (None, None),
    };
    ClientReport {
        session: session.0,
        machine,
        purpose,
        release: release.map(|text| printable(text.as_bytes())),
        options: options.map(|text| printable(text.as_bytes())),
        rates: ChangeRates::of(*load, ns),
    }
}

/// A report for each busy path, the busiest one first.
pub fn paths(activity: &Activity) -> Vec<PathReport> {
    let reports = activity.paths.iter().map(|busy| {
        let client = activity.clients.iter().find(|client| client.session == busy.session);
        let (machine, purpose) = parts_of(client.map_or("", |client| &client.label));
        let rates = ChangeRates::of(busy.load, activity.ns);
        PathReport { path: busy.path.as_deref().map(printable), machine, purpose, rates }
    });
    reports.collect()
}

/// The machine and the purpose in the label of a session, such as `keel1, process 7, mount /srv/shared`.
pub fn parts_of(label: &str) -> (String, String) {
    let label = printable(label.as_bytes());
    match label.splitn(3, ", ").collect::<Vec<_>>()[..] {
        [machine, _, purpose] => (machine.into(), purpose.into()),
        [""] => ("-".into(), "a client that has ended".into()),
        _ => ("-".into(), label),
    }
}

/// An upgrade of a machine does not replace its running mounts.
pub(crate) fn old_mounts(clients: &[ClientReport], nodes: &[NodeReport]) -> Option<Problem> {
    let newest = nodes.iter().filter_map(|node| Release::parse(node.version.as_deref()?)).max()?;
    // `UNREPORTED_RELEASE` cannot be parsed, and so counts as old.
    let is_old_release = |release: &str| Release::parse(release).is_none_or(|release| release < newest);
    let is_old = |client: &&ClientReport| client.release.as_deref().is_some_and(is_old_release);
    let machines: BTreeSet<&str> = clients.iter().filter(is_old).map(|client| &*client.machine).collect();
    let machines = Vec::from_iter(machines);
    let what = format!("mounts on {} run an older release than the nodes", machines.join(", "));
    let advice = "run `keelfs remount` there, once `keelfs --version` shows the new release";
    (!machines.is_empty()).then(|| Problem::notice("old-mounts", what, advice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::samples::report;
    use keelfs_fs::{MountProfile, SessionId};

    #[test]
    fn only_mounts_that_are_older_than_a_node_are_named() {
        let of_release =
            |release: &str| ClientKind::Mount(MountProfile { release: release.into(), options: "".into() });
        let kinds = [
            of_release("0.9.0"),
            of_release("0.10.0"),
            of_release("0.11.0"),
            ClientKind::OldMount,
            ClientKind::UnknownMount,
        ];
        let client = |(number, kind)| {
            let label = format!("host{number}, process 7, mount /a");
            ClientActivity { session: SessionId(number), label, kind, load: Load::default() }
        };
        let clients = clients(&Activity { clients: (0..).zip(kinds).map(client).collect(), ..Activity::default() });
        let nodes = [NodeReport { version: Some("0.10.0 (abc123)".into()), ..report(1, "Leader", 3) }];
        assert_eq!(
            old_mounts(&clients, &nodes).unwrap().what,
            "mounts on host0, host3 run an older release than the nodes"
        );
        assert_eq!(old_mounts(&clients[1..3], &nodes), None);
    }
}
