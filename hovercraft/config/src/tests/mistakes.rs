//! Several wrong things at a time.

use super::read;

#[test]
fn all_mistakes_are_told_at_once_each_with_its_place() {
    let text = r#"(
  name: "de mo",
  groups: [(
    fan_out: multicast, bound: 0,
    audit: 1,
    beat: 7,
    members: [
      (id: 1, data: "10.0.0.1:80000", admin: "10.0.0.1:9000"),
      (id: 16, data: "10.0.0.2:8000", admin: "10.0.0.2:9000"),
      (id: 3, data: "10.0.0.3", admin: "10.0.0.3:9000"),
      (id: 5, data: "10.0.0.5:8000", admin: "10.0.0.5" ),
      (id: 6, data: "10.0.0.6:8000" ),
      (id: 4, data: "10.0.0.4:8000", admin: "10.0.0.4:9000"),
    ],
    timing: (heartbeat: "0s")
  )],
)"#;
    let reported = read(text).unwrap_err().to_string();
    let reported: Vec<&str> = reported.lines().collect();
    let wanted = [
        "2:9: name = \"de mo\" must be",
        "3:12: groups[0].multicast: is missing; fan_out: multicast",
        "4:32: groups[0].bound = 0 must be at least 1",
        "5:12: groups[0].audit: cannot be parsed: Expected boolean",
        "6:5: groups[0].beat: unknown field",
        "8:21: groups[0].members[0].data = 80000 must be at most 65535; use a valid port number",
        "9:12: groups[0].members[1].id = 16 must be 1 to 15",
        "10:21: groups[0].members[2].data = \"10.0.0.3\" is not an address with a port",
        "11:45: groups[0].members[3].admin = \"10.0.0.5\" is not an address with a port",
        "12:7: groups[0].members[4].admin: is missing",
        "15:25: groups[0].timing.heartbeat = 0ns must be at least 1ms",
    ];
    assert_eq!(reported.len(), wanted.len(), "{reported:#?}");
    for (reported, wanted) in reported.iter().zip(wanted) {
        assert!(reported.starts_with(&format!("lab/cluster.ron:{wanted}")), "{reported}: {wanted}");
    }
}

#[test]
fn behind_a_bracket_that_is_missing_nothing_is_read() {
    let reported = read("(name: \"a b\", groups: [(bound: 0, members: [)])").unwrap_err();
    assert_eq!(reported.more.len(), 0, "{reported}");
}
