use super::*;

fn read(words: &str) -> Result<(BackEnd, NodeArgs), CliError> {
    parse("hovercraft-node", words.split_whitespace().map(OsString::from))
}

fn refusal(words: &str) -> String {
    read(words).unwrap_err().to_string()
}

#[test]
fn arguments_before_the_separator_belong_to_the_back_end() {
    let expected = NodeArgs {
        config: Some(PathBuf::from("c.ron")),
        id: Some(2),
        group: None,
        restore: None,
        restore_users: false,
        restore_open: false,
        restore_changed_clients: false,
        restore_clients: Vec::new(),
        observe: None,
        advertise: None,
        from: Vec::new(),
        data_dir: None,
        retain_log: None,
        check_config: false,
        log: "info".to_owned(),
        log_json: false,
        port: "auto".to_owned(),
        pcap: None,
        pcap_max: Size(256 << 20),
    };
    for words in
        ["--udp -- --config c.ron --id 2", "-- --config c.ron --id 2", "--config c.ron --id 2"]
    {
        assert_eq!(read(words).unwrap(), (BackEnd::Udp, expected.clone()), "{words}");
    }
}

#[test]
fn a_back_end_that_is_not_there_is_refused_with_what_is() {
    let refused = refusal("--modem -- --config c.ron");
    assert_eq!(refused, "--modem: unknown back end. Use --udp, --xdp, --dpdk or --rdma");
    let refused = refusal("--udp -l 2-3 -- --config c.ron");
    assert!(refused.starts_with("-l: the back end --udp takes no arguments"), "{refused}");
    let refused = refusal("--udp --config c.ron");
    assert!(refused.ends_with("Use hovercraft-node --udp -- --config FILE"), "{refused}");
}

#[test]
fn rdma_takes_at_most_one_device() {
    for (words, device) in [("--rdma", ""), ("--rdma mlx5_0:1", "mlx5_0:1")] {
        let (back_end, _) = read(&format!("{words} -- --config c.ron")).unwrap();
        assert_eq!(back_end, BackEnd::Rdma(device.to_owned()));
    }
    let refused = refusal("--rdma mlx5_0 mlx5_1 -- --config c.ron");
    assert!(refused.ends_with("Put the node's arguments after `--`"), "{refused}");
}

#[test]
fn af_xdp_is_on_one_card_and_the_one_of_the_address_where_none_is_named() {
    for (words, card) in [("--xdp", None), ("--xdp eth1", Some("eth1".to_owned()))] {
        let (back_end, _) = read(&format!("{words} -- --config c.ron")).unwrap();
        assert_eq!(back_end, BackEnd::Xdp(card));
    }
    let refused = refusal("--xdp eth0 eth1 -- --config c.ron");
    assert!(refused.starts_with("eth1: the back end --xdp takes one interface name"), "{refused}");
    assert!(
        refusal("--config c.ron --xdp").ends_with("Use hovercraft-node --xdp -- --config FILE")
    );
}

#[cfg(not(feature = "dpdk"))]
#[test]
fn a_build_without_dpdk_says_how_to_get_one() {
    let refused = refusal("--dpdk -l 2-3 -- --config c.ron");
    assert!(refused.contains("--features dpdk") && refused.contains("libdpdk-dev"), "{refused}");
    assert!(refused.contains("install the package hovercraft-dpdk"), "{refused}");
}

#[cfg(feature = "dpdk")]
#[test]
fn the_eal_gets_its_arguments_and_the_node_the_port_and_the_capture() {
    let words = "--dpdk -l 2-3 --vdev net_null0 -- --config c.ron --port net_null0 --pcap x.pcapng --pcap-max 1MiB";
    let (back_end, args) = read(words).unwrap();
    let eal = ["-l", "2-3", "--vdev", "net_null0"].map(str::to_owned);
    assert_eq!(back_end, BackEnd::Dpdk(eal.to_vec()));
    assert_eq!((args.port.as_str(), args.pcap_max), ("net_null0", Size(1 << 20)));
    assert_eq!(args.pcap, Some(PathBuf::from("x.pcapng")));
}

#[test]
fn a_capture_is_for_dpdk_only() {
    let refused = refusal("--config c.ron --pcap x.pcapng");
    assert!(refused.starts_with("--pcap requires --dpdk") && refused.contains("tcpdump"));
    assert!(refusal("--config c.ron --pcap-max 1MiB").contains("--pcap <FILE>"));
    assert!(refusal("-- --config c.ron --pcap x --pcap-max many").contains("begin with a number"));
}

#[test]
fn the_nodes_own_arguments_are_checked() {
    assert!(refusal("-- --config c.ron --id 16").contains("16 is not in 1..=15"));
    assert!(refusal("-- --config c.ron --colour").contains("--colour"));
}

#[test]
fn the_file_may_stand_elsewhere() {
    let (_, args) = read("--udp --").unwrap();
    assert_eq!(args.config, None);
}

#[test]
fn the_help_shows_both_halves_and_is_no_error() {
    let Err(CliError::Node(help)) = read("-- --help") else { panic!("help is handed over") };
    assert!(!help.use_stderr());
    let help = help.to_string();
    assert!(help.contains("hovercraft-node [BACK_END --] [--config <FILE>] [OPTIONS]"), "{help}");
    assert!(help.contains("--check-config") && help.contains("Exit codes"), "{help}");
}

#[test]
fn a_missing_separator_is_named_and_help_needs_none() {
    let refused = refusal("--dpdk -l 0 --lcores (0,1)@2 --config=c.ron --id 1");
    assert!(refused.starts_with("`--` is missing"), "{refused}");
    assert!(refused.ends_with("--dpdk -l 0 --lcores '(0,1)@2' -- --config FILE"), "{refused}");
    for words in ["--dpdk --help", "--dpdk -l 0 -h", "--xdp eth0 --help"] {
        assert!(refusal(words).contains("Back ends, before `--`"), "{words}");
    }
}
