//! Logging of the process, by default to standard error.
//!
//! The code that writes a log line has two names:
//!
//! * Its *target* is the path of its module, such as `keelfs_raft::replica`. `tracing` knows only this name.
//! * Its *part* is the name for users, as in the filter `KEELFS_LOG=keelfs::raft=debug`.
//!
//! Existing filters must keep working. So this module translates filters from parts to targets, and log lines from
//! targets back to parts.

use super::system_log::LogWriter;
use crate::console::is_journal;
use keelfs_base::telemetry::lines::{self, Lines};
use keelfs_fuse::log_of_killed_caller;
use std::fmt as text;
use std::fmt::Debug;
use std::io::{Write, stderr};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::{Format, Full, Writer};
use tracing_subscriber::fmt::{self, FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

const LOG_VARIABLE: &str = "KEELFS_LOG";
/// Pairs of a part and a target. If a target belongs to several parts, log lines show the first one.
const PARTS: [(&str, &str); 14] = [
    ("keelfs::cli", "keelfs_machine"),
    ("keelfs::client", "keelfs_client"),
    ("keelfs::backup", "keelfs_backup"),
    ("keelfs::gateway", "keelfs_gateway"),
    ("keelfs::monitor", "keelfs_monitor"),
    ("keelfs::node", "keelfs_node"),
    ("keelfs::telemetry", "keelfs_base::telemetry"),
    ("keelfs::log", "keelfs_log"),
    ("keelfs::net", "keelfs_net"),
    ("keelfs::raft", "keelfs_raft"),
    ("keelfs::server", "keelfs_server"),
    ("keelfs::protocol", "keelfs_protocol"),
    ("keelfs::proxy", "keelfs_proxy"),
    ("keelfs::fuse", "keelfs_fuse"),
];

/// `must_not_wait` is for a node or a mount, which must not stand still because its log is slow or nobody reads it. A
/// background thread then writes the lines. Only that thread uses `writer`.
pub fn start(default: &str, writer: Option<LogWriter>, must_not_wait: bool) {
    let wanted = with_targets(std::env::var(LOG_VARIABLE).unwrap_or_default());
    let (filter, filter_error) = match EnvFilter::try_new(if wanted.is_empty() { default } else { &wanted }) {
        Ok(filter) => (filter, None),
        Err(why) => (EnvFilter::new(default), Some(why)),
    };

    let needs_priorities = writer.as_ref().map_or_else(is_journal, LogWriter::is_syslog);
    if must_not_wait {
        write_in_background(writer);
    }
    let layer = fmt::layer().with_writer(|| Lines).with_ansi(false);
    let layer = if needs_priorities {
        layer.event_format(ByPart(Journal::default())).boxed()
    } else {
        layer.map_event_format(ByPart).boxed()
    };
    tracing_subscriber::registry().with(filter).with(KilledCallers).with(layer).init();

    if let Some(why) = filter_error {
        tracing::warn!("{LOG_VARIABLE} is ignored: {why}; examples: debug; info,keelfs::raft=debug");
    }
}

fn write_in_background(writer: Option<LogWriter>) {
    lines::start(move |line| match writer.as_ref() {
        Some(mut writer) => writer.write_all(line),
        None => stderr().write_all(line),
    });
    extern "C" fn flush() {
        let _ = Lines.flush();
    }
    // SAFETY: the function does not panic, and does not end the process.
    unsafe { libc::atexit(flush) };
}

/// Repeats each directive that names a part for all targets of that part.
fn with_targets(filter: String) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        directives.push(directive.to_owned());
        for (part, target) in PARTS {
            // Only whole names match: `keelfs::client` does not belong to `keelfs::cli`.
            if let Some((before, after)) = directive.split_once(part)
                && !after.starts_with(char::is_alphanumeric)
            {
                directives.push(format!("{before}{target}{after}"));
            }
        }
    }
    directives.join(",")
}

/// Replaces the target in each line with its part.
struct ByPart<F>(F);

impl<S, N, F: FormatEvent<S, N>> FormatEvent<S, N> for ByPart<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut to: Writer<'_>, event: &Event<'_>) -> text::Result {
        let Some((part, target)) = PARTS.iter().find(|(_, target)| event.metadata().target().starts_with(target))
        else {
            return self.0.format_event(context, to, event);
        };
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // Replace only the first match, because the message may contain the same text.
        to.write_str(&line.replacen(target, part, 1))
    }
}

/// Formats lines for journald: with a priority (`sd-daemon(3)`), and without a time, which journald adds.
struct Journal(Format<Full, ()>);

impl Default for Journal {
    fn default() -> Journal {
        Journal(Format::default().without_time().with_level(false).with_ansi(false))
    }
}

impl<S, N> FormatEvent<S, N> for Journal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut to: Writer<'_>, event: &Event<'_>) -> text::Result {
        // The numbers are those of syslog(3).
        let priority = match *event.metadata().level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        };
        write!(to, "<{priority}>")?;
        self.0.format_event(context, to, event)
    }
}

/// Hides one error of the FUSE library: a reply to a caller that was killed in the meantime.
struct KilledCallers;

impl<S: Subscriber> Layer<S> for KilledCallers {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        // The library logs through the crate `log`. All such events have the target "log", and their real one in a
        // field.
        if event.metadata().target() != "log" {
            return true;
        }
        let mut library_event = LibraryEvent::default();
        event.record(&mut library_event);
        !library_event.is_killed_caller()
    }
}

#[derive(Default)]
struct LibraryEvent {
    target: String,
    message: String,
}

impl LibraryEvent {
    fn is_killed_caller(&self) -> bool {
        let (target, message) = log_of_killed_caller();
        self.target == target && self.message == message
    }
}

impl Visit for LibraryEvent {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "log.target" {
            self.target = value.to_owned();
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file to log to, and a function that returns its new lines.
    fn log_file() -> (std::fs::File, impl Fn() -> Vec<String>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        (file.reopen().unwrap(), move || std::io::read_to_string(&file).unwrap().lines().map(str::to_owned).collect())
    }

    #[test]
    fn journal_lines_have_a_priority_and_no_time() {
        let (writer, new_lines) = log_file();
        let layer = fmt::layer().with_writer(writer).event_format(Journal::default());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::error!(target: "keelfs", "a disk has failed");
            tracing::info!(target: "keelfs", "node 2 leads");
        });
        assert_eq!(new_lines(), ["<3>keelfs: a disk has failed", "<6>keelfs: node 2 leads"]);
    }

    #[test]
    fn filters_and_lines_name_crates_as_modules() {
        let (writer, new_lines) = log_file();
        let filter = EnvFilter::new(with_targets("keelfs=info,keelfs::raft::replica=debug".into()));
        let layer = fmt::layer().with_writer(writer).event_format(ByPart(Journal::default()));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter).with(layer), || {
            tracing::debug!(target: "keelfs_raft::replica", "a file keelfs_raft");
            tracing::debug!(target: "keelfs_net", "hidden");
            tracing::info!(target: "keelfs_net", "shown");
        });
        assert_eq!(new_lines(), ["<7>keelfs::raft::replica: a file keelfs_raft", "<6>keelfs::net: shown"]);
        assert_eq!(
            with_targets("keelfs::client,keelfs::cli=off".into()),
            "keelfs::client,keelfs_client,keelfs::cli=off,keelfs_machine=off"
        );
        assert_eq!(with_targets("keelfs::server".into()), "keelfs::server,keelfs_server");
    }

    /// The events have the form that tracing-log gives to those of the crate `log`.
    #[test]
    fn only_replies_to_killed_callers_are_hidden() {
        let (writer, new_lines) = log_file();
        let subscriber = tracing_subscriber::registry().with(KilledCallers).with(fmt::layer().with_writer(writer));
        let (target, message) = log_of_killed_caller();
        tracing::subscriber::with_default(subscriber, || {
            let log = |target: &str, message: &str| {
                tracing::error!(target: "log", { log.target = target }, "{message}");
            };
            log(target, &message);
            assert!(new_lines().is_empty());
            log(target, "Failed to send FUSE reply: Invalid argument (os error 22)");
            log("elsewhere", &message);
            tracing::error!("{message}");
        });
        assert_eq!(new_lines().len(), 3);
    }
}
