//! The full-screen mode of `top`. The terminal is restored on every exit: after a key press, a signal or a panic.

use core::fmt::Write as _;
use core::time::Duration;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Instant;
use std::{panic, thread};

use crossbeam_channel::{self as channel, Receiver, RecvTimeoutError, Sender};
use hovercraft_engine::admin_client::sample::{Row, Sample, rows};
use hovercraft_engine::admin_client::survey::Surveyor;
use hovercraft_engine::os::ffi::Signals;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};

use super::{table, terminal_size};
use crate::ctl::{Context, say};

/// Switches to the alternate screen and hides the cursor. `LEAVE` undoes both.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const BOLD: &str = "\x1b[1m";
const RED: &str = "\x1b[31m";
const PLAIN: &str = "\x1b[0m";

/// The size of a terminal that does not report one.
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// The keys that quit: q, Q, Ctrl-C and Ctrl-D.
const ENDS: [u8; 4] = [b'q', b'Q', 3, 4];

/// An event for the drawing loop.
enum Event {
    Rows(Vec<Row>),
    End,
}

/// The terminal in raw mode, on the alternate screen. It holds the previous mode.
struct Screen(Termios);

impl Screen {
    fn enter() -> io::Result<Arc<Self>> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        let screen = Arc::new(Self(before));
        say(ENTER);
        // A panic message must appear on the main screen.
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
        // This fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Runs until a key in [`ENDS`] or a signal arrives.
pub(super) fn run(cli: &Context<'_>, every: Duration) -> io::Result<()> {
    // Block signals before any thread starts, so that all threads inherit the mask.
    let signals = Signals::block()?;
    let screen = Screen::enter()?;
    let (events_in, events) = channel::bounded(1);
    // These two threads are never joined. They end with the process.
    let (keys, asked) = (events_in.clone(), events_in.clone());
    thread::Builder::new().name("hc-keys".into()).spawn(move || listen(&keys))?;
    thread::Builder::new().name("hc-signals".into()).spawn(move || {
        while signals.wait(Duration::from_secs(3600)).is_none() {}
        // The send fails only if the drawing loop has ended.
        let _ = asked.send(Event::End);
    })?;
    let (ending, ended) = channel::bounded::<()>(0);
    thread::scope(|scope| {
        scope.spawn(move || sample_loop(cli, every, &events_in, &ended));
        let mut shown = Vec::new();
        loop {
            say(&frame(&cli.group.name, &shown, terminal_size().unwrap_or(DEFAULT_SIZE)));
            match events.recv_timeout(Duration::from_secs(3600)) {
                Ok(Event::Rows(newer)) => shown = newer,
                Err(RecvTimeoutError::Timeout) => {}
                Ok(Event::End) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        drop(screen);
        // Closing the channels stops the sampling thread.
        drop((events, ending));
        Ok(())
    })
}

fn listen(events: &Sender<Event>) {
    let mut byte = [0];
    while let Ok(1) = io::stdin().read(&mut byte) {
        if ENDS.contains(&byte[0]) {
            break;
        }
    }
    // End of input also quits, because the terminal is gone.
    let _ = events.send(Event::End);
}

/// Samples the members until the drawing loop ends.
fn sample_loop(cli: &Context<'_>, every: Duration, events: &Sender<Event>, ended: &Receiver<()>) {
    let mut before: Option<Sample> = None;
    let mut surveyor = Surveyor::new(cli.cluster, cli.group);
    loop {
        surveyor.survey(cli.timeout);
        let now = Sample::of(surveyor.group(), cli.timeout);
        let next = now.at + every;
        let shown = rows(before.as_ref(), &now);
        before = Some(now);
        if events.send(Event::Rows(shown)).is_err() {
            return;
        }
        let left = next.saturating_duration_since(Instant::now());
        if ended.recv_timeout(left) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// Renders the whole screen. Lines are cut at the terminal's width.
pub(super) fn frame(group: &str, rows: &[Row], (width, height): (usize, usize)) -> String {
    let leader = rows.iter().find(|row| row.role == "leader").map(|row| row.node);
    let leads = match (leader, rows.is_empty()) {
        (Some(id), _) => format!("node {id} leads"),
        (None, true) => "connecting".to_owned(),
        (None, false) => "no leader".to_owned(),
    };
    // An empty `sum` of floats would print as -0.
    let rate = rows.iter().filter_map(|row| row.answers_per_s).fold(0.0, |sum, rate| sum + rate);
    let mut text = String::from("\x1b[H");
    // Writing to a string cannot fail. A raw terminal needs the carriage return. `\x1b[K` clears the rest of the line.
    let head = format!("group {group}: {leads}, {rate:.0} answers/s");
    let cut = |line: &str| line.chars().take(width).collect::<String>();
    let _ = write!(text, "{BOLD}{}{PLAIN}\x1b[K\r\n", cut(&head));
    let shown = table(rows, width);
    let marks = core::iter::once("").chain(rows.iter().map(|row| match row.role.as_str() {
        _ if !row.answers => RED,
        "leader" => BOLD,
        _ => "",
    }));
    // The title and the footer take two lines.
    for (line, mark) in shown.lines().zip(marks).take(height.saturating_sub(2)) {
        let _ = write!(text, "{mark}{}{PLAIN}\x1b[K\r\n", cut(line));
    }
    text.push_str("q quits\x1b[J");
    text
}
