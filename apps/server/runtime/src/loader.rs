//! Loads programs: the server at its start, and those that it executes.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use crate::abi::{
    AT_FDCWD, E2BIG, EACCES, ELOOP, ENOENT, ENOEXEC, INITIAL_FLAGS, O_RDWR, PAGE, PROT_EXEC,
    PROT_READ, PROT_WRITE, RIP, RSP, Registers, Result, SIGSEGV, Stop, USER, ensure, page_up,
};
use crate::descriptors::{Device, Kind};
use crate::fs::{InodeId, content};
use crate::kernel::Kernel;
use crate::memory::Backing;
use crate::process::{FIRST_ID, Process};
use crate::protocol::word;
use crate::sessions::initial_limits;
use crate::signals::{Action, IGNORE};
use crate::sys::ffi::{ExtendedState, USER_END, is_user};
use crate::sys::{read_path, read_string, read_words, until_nul, write_user};

pub(crate) const STACK_SIZE: u64 = 8 << 20;
/// The most bytes of arguments and environment.
const ARGUMENTS_MAX: usize = 2 << 20;
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A `PT_LOAD` header.
#[derive(Clone, Copy, Debug)]
struct Segment {
    protection: u64,
    offset: u64,
    address: u64,
    file_size: u64,
    size: u64,
}

/// An ELF file that can be loaded.
#[derive(Debug)]
struct Image {
    inode: InodeId,
    is_relocatable: bool,
    entry: u64,
    /// The address and the number of the program headers.
    headers: (u64, u64),
    segments: Vec<Segment>,
    end: u64,
    interpreter: Option<Vec<u8>>,
}

fn read(inode: InodeId, offset: u64, len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len as usize];
    content::read(inode, offset.min(1 << 60), &mut bytes);
    bytes
}

fn parse(inode: InodeId, file_size: u64) -> Result<Image> {
    let header = read(inode, 0, 64);
    let field = |bytes: &[u8], at: usize, len: usize| word(&bytes[at..at + len]);
    let (kind, offset, count) =
        (field(&header, 16, 2), field(&header, 32, 8), field(&header, 56, 2));
    ensure(
        header.starts_with(b"\x7fELF\x02") && field(&header, 18, 2) == 62 && matches!(kind, 2 | 3),
        ENOEXEC,
    )?;
    let (mut segments, mut interpreter) = (Vec::new(), None);
    for header in read(inode, offset, 56 * count).chunks(56) {
        let (flags, [offset, address, len, size]) =
            (field(header, 4, 4), [8, 16, 32, 40].map(|at| field(header, at, 8)));
        let protection = (flags >> 2 & PROT_READ) | (flags & PROT_WRITE) | (flags << 2 & PROT_EXEC);
        match field(header, 0, 4) {
            1 if size > 0 => {
                let is_valid = len <= size
                    && offset % PAGE == address % PAGE
                    && offset.saturating_add(len) <= file_size;
                ensure(
                    is_valid
                        && address.saturating_add(size) < 1 << 40
                        && (kind == 3 || address >= 1 << 16),
                    ENOEXEC,
                )?;
                segments.push(Segment { protection, offset, address, file_size: len, size });
            }
            3 => interpreter = Some(until_nul(&read(inode, offset, len.min(PAGE))).to_vec()),
            _ => {}
        }
    }
    let first = segments.first().ok_or(ENOEXEC)?;
    let headers = ((first.address + offset).wrapping_sub(first.offset), count);
    let end = segments.iter().map(|it| page_up(it.address + it.size)).max().unwrap_or(0);
    Ok(Image {
        inode,
        is_relocatable: kind == 3,
        entry: field(&header, 24, 8),
        headers,
        segments,
        end,
        interpreter,
    })
}

fn read_strings(mut at: u64, room: &mut usize) -> Result<Vec<Vec<u8>>> {
    let mut strings = Vec::new();
    while at != 0
        && let address @ 1.. = read_words::<1>(at)?[0]
    {
        let string = read_string(address, 128 << 10)?;
        *room = room.checked_sub(string.len() + 9).ok_or(E2BIG)?;
        strings.push(string);
        at += 8;
    }
    Ok(strings)
}

impl Kernel {
    /// Creates the first process. If that fails, the server has exited with status 127.
    pub(crate) fn start_server(&mut self) {
        self.claim_host();
        (self.exit, self.last_id, self.last_port) = (None, FIRST_ID, 0);
        self.reply.forget_notices();
        let mut process = Process::default();
        (process.id, process.group, process.umask, process.files_max) =
            (FIRST_ID, FIRST_ID, 0o022, 16_384);
        (process.session, process.resource_limits) = (1, initial_limits(process.files_max));
        (process.directory, process.actions) = (crate::fs::ROOT, vec![Action::default(); 64]);
        self.process = self.processes.insert(process);
        self.thread = self.add_thread(self.process, Registers::ZERO);
        for device in [Device::Null, Device::Log, Device::Log] {
            let _ = self.open_description(Kind::Device(device), O_RDWR);
        }
        if let Err(reason) = self.enter_data_directory().and_then(|()| self.execute_command()) {
            self.reply.notice(format_args!("{reason}"));
            self.end_server(127 << 8);
        }
        self.fs.account_all();
    }

    fn execute_command(&mut self) -> core::result::Result<(), String> {
        let (arguments, mut environment) =
            (self.program.arguments.clone(), self.program.environment.clone());
        let home = [b"HOME=", &self.program.data[..]].concat();
        for default in [DEFAULT_PATH.as_bytes(), &home, b"USER=server", b"LANG=C.UTF-8"] {
            let name = default.split_inclusive(|&byte| byte == b'=').next().unwrap_or_default();
            if !environment.iter().any(|variable| variable.starts_with(name)) {
                environment.push(default.to_vec());
            }
        }
        let name = arguments.first().cloned().unwrap_or_default();
        let search = environment
            .iter()
            .find_map(|it| it.strip_prefix(b"PATH="))
            .unwrap_or_default()
            .to_vec();
        let paths =
            search.split(|&byte| byte == b':').map(|directory| [directory, b"/", &name].concat());
        let mut paths =
            if name.contains(&b'/') { vec![name.clone()] } else { paths.collect() }.into_iter();
        let path = paths.find(|path| self.resolve(AT_FDCWD, path, true).is_ok());
        let (name, search) = (String::from_utf8_lossy(&name), String::from_utf8_lossy(&search));
        let path = path.ok_or_else(|| {
            if self.has_image {
                format!(
                    "the image lacks `{name}`. Add it with `hovercraft-ctl server image --program`"
                )
            } else {
                format!("cannot find `{name}` in {search}. Install it, or give its absolute path")
            }
        })?;
        self.execute_program(path, arguments, &environment).map_err(|stop| match stop {
            ENOENT if self.has_image => format!(
                "the image lacks the interpreter or dynamic loader of `{name}`. An image from a directory \
                 needs libc too"
            ),
            ENOENT => format!("the interpreter of `{name}` is missing"),
            EACCES => format!("`{name}` is not a file that the node's user can read and execute"),
            _ => format!(
                "`{name}` is not a program for x86-64 or a script, or its arguments are too long"
            ),
        })
    }

    pub(crate) fn execve(&mut self, path: u64, arguments: u64, environment: u64) -> Result {
        let mut room = ARGUMENTS_MAX;
        let (arguments, environment) =
            (read_strings(arguments, &mut room)?, read_strings(environment, &mut room)?);
        self.execute_program(read_path(path)?, arguments, &environment).and(Err(Stop::Diverted))
    }

    /// Returns the inode and the size of a program, and its path without links.
    fn open_program(&mut self, path: &[u8]) -> Result<(InodeId, u64, Vec<u8>)> {
        let (inode, real_path) = self.real_path(path)?;
        ensure(self.fs[inode].is_file() && self.fs[inode].mode & 0o111 != 0, EACCES)?;
        self.import(inode)?;
        self.fs.account(inode);
        Ok((inode, self.fs[inode].size, real_path))
    }

    fn execute_program(
        &mut self,
        mut path: Vec<u8>,
        mut arguments: Vec<Vec<u8>>,
        environment: &[Vec<u8>],
    ) -> Result<()> {
        for _ in 0..5 {
            let (inode, size, real_path) = self.open_program(&path)?;
            let start = read(inode, 0, 256);
            let Some(script) = start.strip_prefix(b"#!") else {
                let len: usize = arguments.iter().chain(environment).map(|it| it.len() + 9).sum();
                ensure(len <= ARGUMENTS_MAX, E2BIG)?;
                let program = parse(inode, size)?;
                let linker =
                    program.interpreter.as_ref().map(|path| self.open_program(path)).transpose()?;
                let linker = linker.map(|(inode, size, _)| parse(inode, size)).transpose()?;
                ensure(linker.as_ref().is_none_or(|it| it.is_relocatable), ENOEXEC)?;
                self.forget_program(real_path);
                if self.load(&program, linker.as_ref(), [&arguments, environment, &[path]]).is_err()
                {
                    self.end_process(SIGSEGV.into());
                }
                return Ok(());
            };
            let line = until_nul(script)
                .split(|&byte| byte == b'\n')
                .next()
                .unwrap_or_default()
                .trim_ascii();
            let words =
                line.splitn(2, u8::is_ascii_whitespace).map(|word| word.trim_ascii().to_vec());
            arguments = words.chain([path]).chain(arguments.into_iter().skip(1)).collect();
            path = arguments[0].clone();
        }
        Err(ELOOP)
    }

    /// Removes all that a new program does not inherit.
    fn forget_program(&mut self, executable: Vec<u8>) {
        let others = self.threads.select(|it| it.process == self.process).into_iter();
        let me = self.thread;
        others.filter(|&thread| thread != me).for_each(|thread| self.remove_thread(thread));
        self.close_where(|_, descriptor| descriptor.closes_on_exec);
        self.unmap_all();
        self.end_vfork();
        self.delete_timers();
        let process = &mut self.processes[self.process];
        for action in &mut process.actions {
            *action = Action { handler: u64::from(action.handler == IGNORE), ..Action::default() };
        }
        (process.executable, process.loaded) = (executable, None);
        let thread = &mut self.threads[me];
        (thread.id, thread.fs_base, thread.clear_id_at, thread.signals.stack) =
            (process.id, 0, 0, (0, 0));
        *thread.extended = ExtendedState::INITIAL;
    }

    fn map_image(&mut self, image: &Image, base: u64) -> Result<()> {
        for &Segment { protection, offset, address, file_size, size } in &image.segments {
            let (skew, at) = (address % PAGE, base + address);
            let (start, file_end, end) = (at - skew, page_up(at + file_size), page_up(at + size));
            ensure(is_user(start, end - start), ENOEXEC)?;
            if file_size > 0 {
                let backing = Backing::Private { inode: image.inode, offset: offset - skew };
                self.map(start, file_end - start, protection, backing);
                if size > file_size && protection & PROT_WRITE != 0 {
                    write_user(
                        at + file_size,
                        &[0; PAGE as usize][..(file_end - at - file_size) as usize],
                    )?;
                }
            }
            let zeros = if file_size > 0 { file_end } else { start };
            if end > zeros {
                self.map(zeros, end - zeros, protection, Backing::Anonymous);
            }
        }
        Ok(())
    }

    /// Maps a program and builds its stack. `strings` has the arguments, the environment and the program's path.
    fn load(
        &mut self,
        program: &Image,
        linker: Option<&Image>,
        strings: [&[Vec<u8>]; 3],
    ) -> Result<()> {
        // Addresses are random, as on Linux, but follow from the seed.
        let random = self.random.block();
        let shift = |at: usize| (word(&random[at..]) % (1 << 17)) << 21;
        let base = if program.is_relocatable { 0x4000_0000_0000 + shift(16) } else { 0 };
        (self.memory().top, self.memory().heap) =
            (USER_END - (1 << 30) - shift(24), (base + program.end, base + program.end));
        self.map(USER_END - STACK_SIZE, STACK_SIZE, PROT_READ | PROT_WRITE, Backing::Anonymous);
        self.map_image(program, base)?;
        let (mut entry, mut linker_base) = (base + program.entry, 0);
        if let Some(linker) = linker {
            linker_base = self.memory().place(linker.end)?;
            self.map_image(linker, linker_base)?;
            entry = linker_base + linker.entry;
        }

        let text_len: usize = strings.iter().flat_map(|list| *list).map(|it| it.len() + 1).sum();
        let text_at = (USER_END - 64 - text_len as u64) & !15;
        let (mut text, mut words) =
            ([&random[..16], b"x86_64\0"].concat(), vec![strings[0].len() as u64]);
        for list in strings {
            for string in list {
                words.push(text_at + text.len() as u64);
                text.extend(string.iter().chain(&[0]));
            }
            words.push(0);
        }
        let path_at = words.split_off(words.len() - 2)[0];
        // There is no vDSO, so clocks are system calls too.
        let (headers, count) = (base + program.headers.0, program.headers.1);
        let auxiliary = [
            [3, headers],
            [4, 56],
            [5, count],
            [6, PAGE],
            [7, linker_base],
            [9, base + program.entry],
            [11, USER],
            [12, USER],
            [13, USER],
            [14, USER],
            [15, text_at + 16],
            [16, 0x078b_fbff],
            [17, 100],
            [23, 0],
            [25, text_at],
            [31, path_at],
            [51, 2_048],
            [0, 0],
        ];
        words.extend(auxiliary.as_flattened());
        let stack = (text_at - 8 * words.len() as u64) & !15;
        write_user(text_at, &text)?;
        write_user(stack, &words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>())?;
        let registers = &mut self.me().registers;
        *registers = Registers::ZERO;
        [registers.general[RSP], registers.general[RIP], registers.general[crate::abi::FLAGS]] =
            [stack, entry, INITIAL_FLAGS];
        Ok(())
    }
}
