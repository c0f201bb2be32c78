//! Limits that are changed in a running cluster.

use hovercraft_client::{CallError, Kind, Reason};
use kv::Request;

use super::in_both_modes;
use super::site::{Site, encoded, value_of};
use crate::support::wait_for;

in_both_modes!(limits_are_changed_through_the_log);

fn apply(site: &Site) -> String {
    let (code, out, err) = site.ctl(&["limits", "apply", "--timeout", "60s"]);
    assert_eq!(code, Some(0), "{out}{err}");
    out
}

fn assert_refused(site: &Site, reason: &str) {
    let (code, _, err) = site.ctl(&["limits", "apply", "--timeout", "60s"]);
    assert!(code == Some(1) && err.contains(reason), "{err}");
}

fn limits_are_changed_through_the_log(on_disk: bool) {
    let mut site = Site::new(
        3,
        on_disk,
        r#"limits: (sessions_max: 2, request_max: "1KiB", reply_max: "256KiB"), resources: (kept_replies_bytes: "512KiB")"#,
    );
    site.start(&[1, 2, 3]);
    site.write(1);
    site.healthy();
    site.write(1);
    site.advises(0, "sessions", "`hovercraft-ctl limits apply`");
    let stopped = site.leader();
    site.stop(&[stopped]);
    site.edit("sessions_max: 2", "sessions_max: 50");
    assert!(apply(&site).contains("sessions_max: 2 -> 50"));

    site.edit(r#""1KiB""#, r#""64KiB""#);
    wait_for("a note on the limit", || {
        let notes = site.health()["notes"].to_string();
        notes.contains("limits.request_max is 1KiB in force and 64KiB in cluster.ron").then_some(())
    });
    let (mut client, long) = (site.files.client(), [7; 20_000]);
    let put = encoded(Request::Put { key: b"long", value: &long });
    // The outcome is unknown if the client had to retry.
    wait_for("a refusal", || {
        (client.call(Kind::Write, &put).unwrap_err() == CallError::Refused(Reason::TooLarge))
            .then_some(())
    });
    apply(&site);
    wait_for("a long request", || client.call(Kind::Write, &put).ok());
    let shown: serde_json::Value = wait_for("the limits in force", || {
        serde_json::from_str(&site.ctl(&["limits", "show", "--json"]).1).ok()
    });
    assert_eq!(
        (&shown["in_force"]["request_max"], &shown["in_force"]),
        (&65_536.into(), &shown["file"])
    );
    wait_for("the limits in a node's configuration", || {
        let config = site.files.get(stopped % 3 + 1, "/config");
        config.contains("limits.request_max is 64KiB in force and 1KiB").then_some(())
    });

    site.edit("sessions_max: 50", "sessions_max: 1");
    assert_refused(&site, "every member must answer");
    site.start(&[stopped]);
    site.healthy();
    assert_refused(&site, "limits.sessions_max must be at least");
    site.edit("sessions_max: 1", "sessions_max: 40");
    site.edit(r#""64KiB""#, r#""32KiB""#);
    assert_refused(&site, "limits.request_max must be at least");
    site.edit("32KiB", "64KiB");
    site.edit("512KiB", "2MiB");
    site.edit("256KiB", "1MiB");
    assert_refused(&site, "resources.kept_replies_bytes");
    for id in site.ids() {
        site.restart(id);
        site.healthy();
    }
    apply(&site);
    site.assert_whole();
    if on_disk {
        site.stop(&[1, 2, 3]);
        site.start(&[1, 2, 3]);
        site.assert_whole();
    }
    assert_eq!(value_of(&mut site.files.client(), "long").unwrap(), long);
}
