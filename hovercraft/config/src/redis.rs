//! The section `redis` of a group (docs/reference/redis-servers.md).

use serde::{Deserialize, Serialize};

use crate::bounds::Check;
use crate::error::{ConfigError, Problem};
use crate::file::GroupFile;

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "Redis")]
pub(crate) struct RedisFile {
    pub(crate) program: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) password_file: Option<String>,
}

impl Check<'_> {
    pub(crate) fn redis_program(
        &self,
        base: &str,
        group: &GroupFile,
    ) -> Result<Option<String>, ConfigError> {
        let Some(RedisFile { program, .. }) = &group.redis else { return Ok(None) };
        if group.service.0 != "redis" {
            let found = format!("a section for the service {}", group.service);
            let remedy = "set `service: redis`, or remove the section";
            return Err(self.error(&format!("{base}.redis"), Problem::NotServed { found, remedy }));
        }
        let Some(program) = program else { return Ok(None) };
        if !program.starts_with('/') && (program.is_empty() || program.contains(['/', ' '])) {
            let found = format!("{program:?}");
            let remedy = "write an absolute path, or a name on PATH, without arguments";
            let field = format!("{base}.redis.program");
            return Err(self.error(&field, Problem::NotServed { found, remedy }));
        }
        Ok(Some(program.clone()))
    }
}
