//! Requests to Docker Swarm, which runs each *service* as a number of *tasks*, and replaces the tasks that end. Only a
//! manager of the swarm answers these requests; on a worker, they fail.

use super::engines::{Container, Engine};
use crate::machine::error::ExitResult;
use std::time::Duration;

/// How long to wait for the successor of a task. Swarm plans one as soon as it learns that the task has ended.
const PLANNING_SECONDS: u32 = 10;

/// Whether fewer tasks run than the service asks for.
pub fn lacks_tasks(service: &str) -> ExitResult<bool> {
    let services = Engine::Docker.ask(&["service", "ls", "--format={{.Name}} {{.Replicas}}"])?;
    Ok(services.lines().any(|line| {
        let fields: Vec<&str> = line.split([' ', '/']).collect();
        matches!(fields[..], [name, running, wanted, ..] if name == service && running != wanted)
    }))
}

/// Whether the tasks of a service are meant to run once.
pub fn is_job(service: &str) -> ExitResult<bool> {
    let format = "--format={{json .Spec.Mode}} {{json .Spec.TaskTemplate.RestartPolicy}}";
    let settings = Engine::Docker.ask(&["service", "inspect", format, service])?;
    Ok(settings.contains(r#"Job":"#) || settings.contains(r#""Condition":"none""#))
}

/// Make sure that a stopped task gets a successor. Under the condition `on-failure`, Swarm takes an orderly end for
/// completion, and only an update of the whole service replaces the task.
pub fn replace(task: &Container, service: &str) -> ExitResult {
    // The name of a task's container is that of its slot, a dot, and the id of the task.
    let (slot, id) = task.name.rsplit_once('.').unwrap_or_default();
    let is_successor = |line: &str| line.split_once(' ').is_some_and(|(name, other)| name == slot && other != id);
    let wanted = ["--filter=desired-state=running", "--filter=desired-state=ready"];
    let question = [&["service", "ps", "--no-trunc", "--format={{.Name}} {{.ID}}", service][..], &wanted].concat();
    for _ in 0..PLANNING_SECONDS {
        if Engine::Docker.ask(&question)?.lines().any(is_successor) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    Engine::Docker.ask(&["service", "update", "--force", "--detach", "--no-resolve-image", service]).map(drop)
}
