//! Requests to Docker Swarm. Only a manager of the swarm answers them; on a worker, they fail.

use super::engines::{Container, Engine};
use crate::error::ExitResult;
use std::time::Duration;

/// Swarm plans the successor of a task as soon as it learns that the task has ended.
const PLANNING_SECONDS: u32 = 10;

/// A surplus of tasks counts too.
pub fn lacks_tasks(service: &str) -> ExitResult<bool> {
    let services = Engine::Docker.ask(&["service", "ls", "--format={{.Name}} {{.Replicas}}"])?;
    Ok(services.lines().any(|line| {
        // A line such as `web 2/3` means that two of three tasks run.
        let fields: Vec<&str> = line.split([' ', '/']).collect();
        matches!(fields[..], [name, running, wanted, ..] if name == service && running != wanted)
    }))
}

/// Whether the tasks of a service are meant to run once.
pub fn is_job(service: &str) -> ExitResult<bool> {
    let format = "--format={{json .Spec.Mode}} {{json .Spec.TaskTemplate.RestartPolicy}}";
    let settings = Engine::Docker.ask(&["service", "inspect", format, service])?;
    // The mode is `ReplicatedJob` or `GlobalJob`, or the policy never restarts a task.
    Ok(settings.contains(r#"Job":"#) || settings.contains(r#""Condition":"none""#))
}

/// Makes sure that a task that was stopped gets a successor.
///
/// Usually Swarm plans one by itself. But under the restart condition `on-failure`, Swarm regards a task that has ended
/// without an error as completed. Then only a forced update of the whole service replaces the task.
pub fn replace(task: &Container, service: &str) -> ExitResult {
    // The container of a task is named like `web.1.ID`. A successor has the same *slot*, `web.1`, and another id.
    let (slot, id) = task.name.rsplit_once('.').unwrap_or_default();
    let is_successor = |line: &str| line.split_once(' ').is_some_and(|(name, other)| name == slot && other != id);
    // Swarm wants a successor to be `ready` during the restart delay, and `running` afterwards.
    let filters = ["--filter=desired-state=running", "--filter=desired-state=ready"];
    let list_tasks = [&["service", "ps", "--no-trunc", "--format={{.Name}} {{.ID}}", service][..], &filters].concat();
    for _ in 0..PLANNING_SECONDS {
        if Engine::Docker.ask(&list_tasks)?.lines().any(is_successor) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    // With `--no-resolve-image`, the service keeps its present image.
    Engine::Docker.ask(&["service", "update", "--force", "--detach", "--no-resolve-image", service]).map(drop)
}
