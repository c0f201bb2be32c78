//! nginx, Apache, gunicorn, and the HTTP servers in `programs`.
//!
//! Those programs answer `PUT /NAME` by appending the body's length to a list, and `GET /NAME` with that list's size
//! and sum. The second line of each reply has values that depend on the process.

use super::{DEFAULT, value};
use crate::load::{Client, Connection};
use crate::site::Server;

const NGINX_CONF: &str = r#"
daemon off;
worker_processes 2;
pid nginx.pid;
events {}
http {
    access_log access.txt;
    client_body_temp_path body;
    proxy_temp_path body;
    fastcgi_temp_path body;
    uwsgi_temp_path body;
    scgi_temp_path body;
    keepalive_requests 1000000;
    sendfile on;
    server {
        listen 127.0.0.1:@PORT;
        listen 127.0.0.1:@TLS ssl;
        ssl_protocols TLSv1.3;
        ssl_certificate certificate.pem;
        ssl_certificate_key key.pem;
        location /files/ { root .; dav_methods PUT; create_full_put_path on; }
        location / { return 200 "$connection_requests $request_id $msec $pid\n"; }
    }
}
"#;

pub(crate) static NGINX: Server = Server {
    packages: &["nginx", "openssl", "apache2-utils", "curl"],
    ports: 2,
    files: &[("nginx.conf", NGINX_CONF)],
    prepare: "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=127.0.0.1 \
              -keyout key.pem -out certificate.pem",
    command: "nginx -p @DATA -c nginx.conf -e stderr",
    clients: &[
        |client| nginx(client, client.connect()),
        |client| nginx(client, client.through("openssl s_client -quiet 127.0.0.1:@TLS")),
        |client| client.repeat_script("curl -fsSki https://127.0.0.1:@TLS/", "200 OK"),
        benchmark,
    ],
    ..DEFAULT
};

fn benchmark(client: &Client) {
    client.repeat_script("ab -l -c 4 -n 20 http://127.0.0.1:@PORT/ab", "Failed requests:        0");
}

fn http(server: &mut Connection, method: &str, path: &str, body: &str) -> String {
    let head = format!("{method} {path} HTTP/1.1\r\nHost: test\r\nContent-Length: {}", body.len());
    let status = server.ask(format!("{head}\r\n\r\n{body}"));
    assert!(status.starts_with("HTTP/1.1 20"), "{method} {path}: {status}");
    let length = server.lines_until("").iter().find_map(|header| {
        header.to_lowercase().strip_prefix("content-length: ").map(|it| it.parse().unwrap())
    });
    server.text(length.unwrap_or(0))
}

fn nginx(client: &Client, mut server: Connection) {
    let path = format!("/files/{}", client.number);
    client.repeat(|round| {
        http(&mut server, "PUT", &path, &value(round));
        assert!(http(&mut server, "GET", &path, "") == value(round), "wrong file in round {round}");
        let state = http(&mut server, "GET", "/", "");
        assert!(state.starts_with(&format!("{} ", 3 * round)), "round {round}: {state}");
    });
}

/// Waits for the server's start, which can outlast the timeout of `ab`.
const FIRST_REPLY: &str = "curl -fsS -o /dev/null http://127.0.0.1:@PORT/";

/// Debian's configuration, with another port and directories that any user can write.
pub(crate) static APACHE: Server = Server {
    packages: &["apache2", "apache2-utils", "curl"],
    prepare: "cp -r /etc/apache2 conf; mkdir -p apache2/socks; echo 'Listen 127.0.0.1:@PORT' >conf/ports.conf
              sed -i -E 's,=/var/(run|lock|log)/,=@DATA/,' conf/envvars; grep -q USER=www-data conf/envvars",
    command: "env APACHE_CONFDIR=@DATA/conf apache2ctl -D FOREGROUND",
    setup: FIRST_REPLY,
    // That configuration closes an idle connection after 5 s, so no client keeps one.
    clients: &[
        |client| client.repeat_script("curl -fsS --compressed http://127.0.0.1:@PORT/", "It works"),
        |client| client.repeat_script("curl -fsS http://127.0.0.1:@PORT/server-status", "Server uptime"),
        benchmark,
    ],
    ..DEFAULT
};

pub(crate) static GUNICORN: Server = Server {
    packages: &["gunicorn", "apache2-utils", "curl"],
    files: &[("visits.py", include_str!("../../programs/visits.py"))],
    command: "gunicorn --bind 127.0.0.1:@PORT --workers 2 visits:app",
    setup: FIRST_REPLY,
    clients: &[visits, visits, benchmark],
    ..DEFAULT
};

/// gunicorn's default workers close the connection after each request.
fn visits(client: &Client) {
    client.repeat(|round| {
        let reply = http(&mut client.connect(), "GET", &format!("/{}", client.number), "");
        assert!(reply.starts_with(&format!("{round}\n")), "round {round}: {reply}");
    });
}

const PROGRAM: Server = Server { clients: &[lengths, lengths, lengths, benchmark], ..DEFAULT };

fn lengths(client: &Client) {
    let (mut server, path, mut sum) = (client.connect(), format!("/{}", client.number), 0);
    client.repeat(|round| {
        let value = value(round);
        sum += value.len();
        http(&mut server, "PUT", &path, &value);
        let reply = http(&mut server, "GET", &path, "");
        assert!(reply.starts_with(&format!("{round} {sum}\n")), "round {round}: {reply}");
    });
}

pub(crate) static PYTHON: Server = Server {
    packages: &["python3", "apache2-utils"],
    files: &[("lengths.py", include_str!("../../programs/lengths.py"))],
    command: "/usr/bin/python3 lengths.py @PORT",
    ..PROGRAM
};

pub(crate) static NODEJS: Server = Server {
    packages: &["nodejs", "apache2-utils"],
    files: &[("lengths.js", include_str!("../../programs/lengths.js"))],
    command: "/usr/bin/node lengths.js @PORT",
    ..PROGRAM
};

pub(crate) static JAVA: Server = Server {
    packages: &["openjdk-17-jdk-headless", "apache2-utils"],
    files: &[("Lengths.java", include_str!("../../programs/Lengths.java"))],
    prepare: "javac Lengths.java",
    command: "java -Xmx64m -Dsun.net.httpserver.nodelay=true Lengths @PORT",
    ..PROGRAM
};

pub(crate) static GO: Server = Server {
    packages: &["golang-go", "apache2-utils"],
    files: &[("lengths.go", include_str!("../../programs/lengths.go"))],
    prepare: "GOCACHE=@DATA/cache GOPATH=@DATA/cache go build lengths.go && rm -r cache",
    command: "@DATA/lengths @PORT",
    ..PROGRAM
};
