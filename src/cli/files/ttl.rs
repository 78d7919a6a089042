//! `keelfs ttl`

use super::stat::kind;
use crate::cli::args::TtlArgs;
use crate::cli::output::{self, Output, with_path};
use crate::cli::resolve;
use crate::client::{Client, Expiring};
use crate::machine::error::ExitResult;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

pub async fn ttl(args: TtlArgs, output: Output) -> ExitResult {
    let (cluster, path) = &resolve::path(&args.at.remote, &args.at.path).await?;
    if args.recursive {
        let all = cluster.with_tree(async |client| Ok(client.expiring_below(path).await?)).await?;
        return output.show(&Vec::from_iter(all.iter().map(expiring_json)), || expiring_table(&all));
    }
    let set_and_read = async |client: &Client| {
        if let Some(ttl) = args.duration {
            client.set_ttl(path, Some(Duration::from_nanos(ttl.ns))).await?;
        }
        Ok(client.ttl(path).await?.map(|left| left.as_secs()))
    };
    let seconds = cluster.with_tree(set_and_read).await?;
    let text = || seconds.map_or("none".into(), |seconds| seconds.to_string());
    output.show(&with_path(path, json!({ "ttl_seconds": seconds })), text)
}

fn expiring_json(file: &Expiring) -> Value {
    let object = json!({
        "kind": kind(file.kind), "ttl_seconds": file.seconds_left, "expires": time_of(file),
        "inside": file.is_inside, "waits_until_empty": file.waits_until_empty,
        "waits_until_unlocked": file.waits_until_unlocked,
    });
    with_path(&file.path, object)
}

fn expiring_table(all: &[Expiring]) -> String {
    if all.is_empty() {
        return "none".into();
    }
    let row = |file: &Expiring| {
        [
            time_of(file),
            file.seconds_left.to_string(),
            if file.is_inside { "folder" } else { "own" }.into(),
            waits(file).into(),
            output::for_stdout(file.path.as_bytes()),
        ]
    };
    output::columns(["EXPIRES", "SECONDS", "EXPIRY", "WAITS", "PATH"], all.iter().map(row).collect())
}

fn waits(file: &Expiring) -> &'static str {
    match file {
        Expiring { waits_until_empty: true, .. } => "until empty",
        Expiring { waits_until_unlocked: true, .. } => "until unlocked",
        _ => "-",
    }
}

/// A time to live ends within 584 years, which `humantime` can print.
fn time_of(file: &Expiring) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(file.unix_seconds)).to_string()
}
