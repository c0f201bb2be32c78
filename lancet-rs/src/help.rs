//! The headings and examples of `lancet --help`.

pub(crate) const LOAD: &str = "Rate and duration";
pub(crate) const WORKLOAD: &str = "Workload";
pub(crate) const CLIENT: &str = "Client";
pub(crate) const OUTPUT: &str = "Output";
pub(crate) const SEARCH: &str = "Sweeps and objectives";
pub(crate) const TCP: &str = "TCP servers";
pub(crate) const AGENTS: &str = "Load from several machines";

pub(crate) const USAGE: &str = "lancet [BACK_END --] [--config <FILE>] [OPTIONS]
       lancet [BACK_END --] agent --listen <ADDRESS:PORT> --key-file <FILE> [OPTIONS]
       lancet report [--output <FILE>] <JSON>...";

pub(crate) const AFTER_HELP: &str = "\
Back ends, before `--` (the default is kernel UDP):
  --xdp NIC      AF_XDP on this network interface
  --dpdk EAL…    DPDK with these EAL arguments
  --rdma DEVICE  RDMA on this device (experimental)

Examples:
  lancet --rate 10k --duration 10s           # the latency at one rate
  lancet --open 64 --duration 10s            # the throughput with 64 requests in flight
  lancet --sweep 10k:100k:10k --csv out.csv  # a latency-throughput curve
  lancet --slo p99:500us                     # the highest rate that meets this objective";
