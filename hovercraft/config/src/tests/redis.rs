//! The section `redis`, and its errors.

use super::{SHORT, read};
use crate::{Cluster, ConfigError};

fn with(fields: &str) -> Result<Cluster, ConfigError> {
    read(&SHORT.replacen("    multicast:", &format!("    {fields}, multicast:"), 1))
}

#[test]
fn the_program_is_a_name_or_an_absolute_path_and_is_printed() {
    for program in ["valkey-server", "/opt/my redis/bin/redis-server"] {
        let cluster = with(&format!("service: redis, redis: (program: {program:?})")).unwrap();
        let printed = read(&cluster.to_ron()).unwrap();
        assert_eq!(printed.groups[0].redis_program.as_deref(), Some(program));
    }
    // Earlier releases can read a printed file that lacks the section.
    assert!(!with("service: redis").unwrap().to_ron().contains("redis:"));
}

#[test]
fn the_password_file_is_printed() {
    let cluster = with(r#"service: redis, redis: (password_file: "secret")"#).unwrap();
    let printed = read(&cluster.to_ron()).unwrap();
    assert_eq!(printed.groups[0].redis_password_file.as_deref(), Some("secret"));
}

#[test]
fn a_wrong_section_is_refused_with_a_remedy() {
    for program in ["bin/redis-server", "redis-server --port 1", ""] {
        let error = with(&format!("service: redis, redis: (program: {program:?})")).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "lab/cluster.ron:5:38: groups[0].redis.program = {program:?} is not supported: write an absolute path, or a name on PATH, without arguments"
            )
        );
    }
    assert_eq!(
        with("redis: ()").unwrap_err().to_string(),
        "lab/cluster.ron:5:12: groups[0].redis = a section for the service kv is not supported: set `service: redis`, or remove the section"
    );
}
