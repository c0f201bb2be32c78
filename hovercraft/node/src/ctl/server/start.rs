//! `hovercraft-ctl server start` and `server restart`.

use core::time::Duration;
use std::path::Path;

use serde_json::json;
use server_service::wire::RestartOptions;

use super::{Context, Failure, REFUSED, Target, succeed};

pub(super) fn first(
    cli: &Context<'_>,
    target: &Target,
    image: &Path,
    data: Option<&Path>,
    allows_broken_links: bool,
) -> Result<u8, Failure> {
    let started = target.operator(cli)?.start_on(image, data, allows_broken_links);
    let warnings = started.map_err(|error| (REFUSED, error.to_string()))?;
    let content =
        data.map_or("an empty `data`".to_owned(), |it| format!("a copy of {}", it.display()));
    let text = format!("the server was started with {content}, and listens");
    Ok(succeed(cli.json, json!({"started": true}), &text, warnings))
}

pub(super) fn again(
    cli: &Context<'_>,
    target: &Target,
    image: Option<&Path>,
    grace: Duration,
    options: &RestartOptions,
) -> Result<u8, Failure> {
    let mut control = target.operator(cli)?;
    let restarted = match image {
        Some(image) => control.restart_on(image, grace, options),
        None => control.restart_with(grace, options),
    };
    let warnings = restarted.map_err(|error| (REFUSED, error.to_string()))?;
    let text = "the server was restarted, and listens";
    Ok(succeed(cli.json, json!({"restarted": true}), text, warnings))
}
