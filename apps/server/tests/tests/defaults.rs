//! Servers that run for minutes of virtual time with the commands and files of their Debian packages.

use server_host::{Cpu, Input, Instance, Options, Origin, Output, Program};

use crate::site::Site;

const MINUTE_US: u64 = 60_000_000;

/// Sends a request at the start of each of three minutes. Returns the replies, and the server's log and notices.
fn serve(site: &Site, command: &str, port: u16) -> ([String; 3], String) {
    let mut program = Program::new(command.split(' ').map(str::to_owned).collect(), vec![port]);
    program.data = Some(site.data.to_str().unwrap().to_owned());
    let mut options = Options::default();
    options.directory = site.directory.path().to_owned();
    let origin = Origin::new([7; 32], 1_800_000_000_000_000, 0, Cpu::of_host());
    let (mut instance, mut log) =
        (Instance::start(&program, &origin, &options).unwrap(), String::new());
    let replies = [0, 1, 2].map(|connection| {
        instance.push(Input::Open { connection, port, peer: ([127, 0, 0, 1], 9).into() });
        instance.push(Input::Data { connection, bytes: b"GET / HTTP/1.0\r\n\r\n" });
        instance.push(Input::End { connection });
        let (mut next_us, mut reply) = (Some(connection * MINUTE_US), String::new());
        while let Some(time_us) = next_us.filter(|&it| it < (connection + 1) * MINUTE_US) {
            let step = instance.run(time_us).unwrap();
            for output in instance.outputs() {
                match output {
                    Output::Data { bytes, .. } => reply += &String::from_utf8_lossy(bytes),
                    Output::Log(bytes) => log += &String::from_utf8_lossy(bytes),
                    Output::Notice(text) => log += &format!("notice: {text}\n"),
                    _ => {}
                }
            }
            assert_eq!(step.exit, None, "{log}");
            next_us = step.next_us;
        }
        assert!(reply.contains(" 200 OK\r\n"), "{reply}{log}");
        reply
    });
    assert!(!log.contains("unsupported"), "{log}");
    (replies, log)
}

/// The master kills a worker whose heartbeat, the ctime of a file, is 30 s old.
pub(crate) fn gunicorn_keeps_its_worker(site: &Site) {
    let (replies, log) = serve(site, "gunicorn --user www-data --group www-data visits:app", 8_000);
    assert!(replies[2].contains("\r\n\r\n3\n"), "{replies:?}");
    assert_eq!(log.matches("Booting worker").count(), 1, "{log}");
}

/// It reads the host's /etc/apache2, which has `User www-data` and port 80.
pub(crate) fn apache_serves_the_default_site(site: &Site) {
    let (replies, _) = serve(site, "apache2ctl -D FOREGROUND", 80);
    assert!(replies[2].contains("Server: Apache/"), "{replies:?}");
}
