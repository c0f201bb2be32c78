//! The options of `init` for an unmodified server. Such a server starts only on an image, never on the hosts' files.

/// The name of the service.
pub(super) const SERVER: &str = "server";

const EXAMPLE: &str =
    "hovercraft-ctl init HOST… --service server --ports 11211 --command memcached -p 11211";

/// Polling after each entry costs a node about as much CPU time as the server needs for the entry.
const SLEEP: &str =
    "    // Leaves the CPU to the server. With cores to spare, `auto` polls and answers sooner.
    idle: sleep,
";

#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct ServerArgs {
    /// With --service server: the TCP ports on which the server listens
    #[arg(long, value_name = "PORT,…", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) ports: Vec<u16>,
    /// With --service server: the server's program and its arguments. This option must come last
    #[arg(long, value_name = "WORD", num_args = 1.., allow_hyphen_values = true)]
    pub(super) command: Vec<String>,
}

impl ServerArgs {
    /// Checks that the options are complete for the service `server`, and absent for any other.
    pub(super) fn check(&self, service: &str) -> Result<(), String> {
        let (has_ports, has_command) = (!self.ports.is_empty(), !self.command.is_empty());
        if service == SERVER && !(has_ports && has_command) {
            return Err(format!(
                "--service server needs the server's ports and command: {EXAMPLE}"
            ));
        }
        if service != SERVER && (has_ports || has_command) {
            return Err(format!("--ports and --command need --service server: {EXAMPLE}"));
        }
        Ok(())
    }

    /// The lines of cluster.ron. They are empty for another service.
    pub(super) fn section(&self, is_dpdk: bool) -> String {
        let Self { ports, command } = self;
        if command.is_empty() {
            return String::new();
        }
        let idle = if is_dpdk { "" } else { SLEEP };
        // RON and Rust have the same escapes.
        format!("    server: (command: {command:?}, ports: {ports:?}),\n{idle}")
    }
}
