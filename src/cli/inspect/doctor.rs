//! `keelfs doctor`: prints the findings of the [checks](keelfs_machine::doctor).

use crate::cli::args::DoctorArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use keelfs_machine::doctor::{Finding, Named, examine};
use keelfs_machine::error::{ExitError, ExitResult};

pub async fn doctor(DoctorArgs { local, remote }: DoctorArgs, output: Output) -> ExitResult {
    let cluster = remote.node.is_some() || remote.dir.is_some();
    let named = Named { data: local.data.is_some(), keys: remote.tls.clone(), cluster };
    let local = find::node(&local)?;
    let findings = examine(local, named, Box::new(move |local| find::cluster_with_own_keys(&remote, local))).await?;
    output.show(&findings, || text(&findings))?;
    match findings.iter().filter(|finding| finding.needs_change()).count() {
        0 if findings.iter().any(|finding| finding.skipped) => {
            output.print_text("\nof what was checked, nothing needs a change")
        }
        0 => output.print_text("\nnothing needs a change"),
        1 => Err(ExitError::failed("one thing needs a change")),
        many => Err(ExitError::failed(format!("{many} things need a change"))),
    }
}

fn text(findings: &[Finding]) -> String {
    let mut paragraphs = Vec::new();
    let mut rows = Vec::new();
    for finding in findings {
        let name = finding.check.name();
        let found = for_stdout(finding.found.as_bytes());
        if let Some(change) = &finding.change {
            let number = paragraphs.len() + 1;
            paragraphs.push(format!("{number}. {name}: {found}\n   {}\n", for_stdout(change.as_bytes())));
        } else {
            let result = if finding.skipped { "not checked" } else { "good" };
            rows.push([name.to_string(), result.into(), found]);
        }
    }
    paragraphs.push(columns(["CHECK", "RESULT", "FOUND"], rows));
    paragraphs.join("\n")
}
