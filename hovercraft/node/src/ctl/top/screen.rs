//! The terminal of `top`: drawn anew with each look, given back as it was, however it ends: by a key, a signal or a panic.

use core::fmt::Write as _;
use core::time::Duration;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Instant;
use std::{panic, thread};

use crossbeam::channel::{self, Receiver, RecvTimeoutError, Sender};

use super::table;
use crate::admin_client::sample::{Row, Sample, rows};
use crate::ctl::{Context, say};
use crate::ffi::{RawTerminal, Signals, terminal_size};

/// Another page for us, no cursor; and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const BOLD: &str = "\x1b[1m";
const RED: &str = "\x1b[31m";
const PLAIN: &str = "\x1b[0m";

/// Of a terminal that does not say.
const USUAL: (usize, usize) = (80, 24);

/// Keys that end it: q, Q, control-c, control-d.
const ENDS: [u8; 4] = [b'q', b'Q', 3, 4];

/// What the screen hears of.
enum News {
    Rows(Vec<Row>),
    End,
}

/// The terminal while it is ours.
struct Screen(RawTerminal);

impl Screen {
    fn enter() -> io::Result<Arc<Self>> {
        let screen = Arc::new(Self(RawTerminal::enter()?));
        say(ENTER);
        // What a panic says belongs on the page where everything else stands.
        let (hook, ours) = (panic::take_hook(), Arc::downgrade(&screen));
        panic::set_hook(Box::new(move |info| {
            if let Some(screen) = ours.upgrade() {
                screen.leave();
            }
            hook(info);
        }));
        Ok(screen)
    }

    fn leave(&self) {
        say(LEAVE);
        self.0.restore();
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        say(LEAVE);
    }
}

/// Until a key of [`ENDS`], or a signal.
pub(super) fn run(cli: &Context<'_>, every: Duration) -> io::Result<()> {
    // Before any thread is started, so that all of them have the signals blocked.
    let signals = Signals::block()?;
    let screen = Screen::enter()?;
    let (news_in, news) = channel::bounded(1);
    // Nobody waits for what these two wait for last: they end with the program.
    let (keys, asked) = (news_in.clone(), news_in.clone());
    thread::Builder::new().name("hc-keys".into()).spawn(move || listen(&keys))?;
    thread::Builder::new().name("hc-signals".into()).spawn(move || {
        while signals.wait(Duration::from_secs(3600)).is_none() {}
        // Whoever hears nothing of it has ended.
        let _ = asked.send(News::End);
    })?;
    let (ending, ended) = channel::bounded::<()>(0);
    thread::scope(|scope| {
        scope.spawn(move || look(cli, every, &news_in, &ended));
        let mut shown = Vec::new();
        loop {
            say(&frame(&cli.group.name, &shown, terminal_size().unwrap_or(USUAL)));
            match news.recv_timeout(Duration::from_secs(3600)) {
                Ok(News::Rows(newer)) => shown = newer,
                Err(RecvTimeoutError::Timeout) => {}
                Ok(News::End) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        drop(screen);
        // With the channels the other threads' work ends.
        drop((news, ending));
        Ok(())
    })
}

fn listen(news: &Sender<News>) {
    let mut byte = [0];
    while let Ok(1) = io::stdin().read(&mut byte) {
        if ENDS.contains(&byte[0]) {
            break;
        }
    }
    // Also when the terminal is gone.
    let _ = news.send(News::End);
}

/// Asks again and again, until nobody looks.
fn look(cli: &Context<'_>, every: Duration, news: &Sender<News>, ended: &Receiver<()>) {
    let mut before: Option<Sample> = None;
    loop {
        let now = Sample::take(cli.group, cli.timeout);
        let next = now.at + every;
        let shown = rows(before.as_ref(), &now);
        before = Some(now);
        if news.send(News::Rows(shown)).is_err() {
            return;
        }
        let left = next.saturating_duration_since(Instant::now());
        if ended.recv_timeout(left) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// All of the screen, in lines that end before its edge: what is wider is cut.
pub(super) fn frame(group: &str, rows: &[Row], (width, height): (usize, usize)) -> String {
    let leader = rows.iter().find(|row| row.role == "leader").map(|row| row.node);
    let leads = match (leader, rows.is_empty()) {
        (Some(id), _) => format!("node {id} leads"),
        (None, true) => "asking".to_owned(),
        (None, false) => "nobody leads".to_owned(),
    };
    // The sum of nothing is less than zero, by its sign.
    let rate = rows.iter().filter_map(|row| row.answers_per_s).fold(0.0, |sum, rate| sum + rate);
    let mut text = String::from("\x1b[H");
    // Writing to a string cannot fail. Raw terminals need the carriage return; the rest of each line is cleared.
    let head = format!("group {group}: {leads}, {rate:.0} answers/s");
    let cut = |line: &str| line.chars().take(width).collect::<String>();
    let _ = write!(text, "{BOLD}{}{PLAIN}\x1b[K\r\n", cut(&head));
    let shown = table(rows, width);
    let marks = core::iter::once("").chain(rows.iter().map(|row| match row.role.as_str() {
        _ if !row.answers => RED,
        "leader" => BOLD,
        _ => "",
    }));
    // Beside these lines there are the first and the last.
    for (line, mark) in shown.lines().zip(marks).take(height.saturating_sub(2)) {
        let _ = write!(text, "{mark}{}{PLAIN}\x1b[K\r\n", cut(line));
    }
    text.push_str("q ends\x1b[J");
    text
}
