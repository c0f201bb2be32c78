//! Carries the data directory into a start, and changes its files.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::{fs, mem};

use super::{Instance, Keep, spawn};
use crate::protocol::{self as p, put};
use crate::stage::stage;
use crate::{Attributes, Error, Origin, Program, Query, tree};

impl Instance {
    /// Creates or replaces a regular file in the data directory, whether or not the server runs. `names` lead from that
    /// directory to the file. Without `mode`, it keeps the old file's mode, or gets 0600. The runtime must not be that
    /// of release 0.2.0.
    ///
    /// The inner result is equal on all instances. It tells whether the file existed, or why nothing has changed.
    ///
    /// # Errors
    ///
    /// If the runtime has failed on this machine.
    pub fn put_file(
        &mut self,
        names: &[&str],
        mode: Option<u32>,
        content: &[u8],
        date_us: u64,
    ) -> Result<Result<bool, String>, Error> {
        let is_name = |name: &&str| {
            !matches!(*name, "" | "." | "..") && name.len() <= 255 && !name.contains(['/', '\0'])
        };
        if let Some(name) = names.iter().find(|name| !is_name(name)) {
            return Ok(Err(format!("{name:.300?} is not the name of a file within `data`")));
        }
        let path: String = names.iter().flat_map(|name| ["/", name]).collect();
        let inputs = mem::replace(&mut self.message, vec![0; 4]);
        let (mode, bytes) = (mode.map_or(u64::MAX, u64::from), [path.as_bytes(), content].concat());
        put(&mut self.message, p::NEW_FILE, mode, path.len() as u64, &bytes);
        self.command(p::PUT, date_us)?;
        self.message = inputs;
        let result = self.records().find(|record| record.kind == p::PUT_RESULT);
        let result = result.ok_or_else(|| Error::new("the server's runtime cannot put files"))?;
        Ok(match result.bytes {
            [] => Ok(result.a != 0),
            why => Err(String::from_utf8_lossy(why).into_owned()),
        })
    }

    /// Loads the server for the first time.
    pub(super) fn launch_first(&mut self, program: &Program, origin: &Origin) -> Result<(), Error> {
        if origin.image.is_some() {
            return self.launch_on_image(program, origin);
        }
        let Some((data, keeps)) = program.data.as_deref().zip(origin.keeps) else {
            let source = if program.data.is_some() { p::DATA_FROM_HOST } else { p::DATA_EMPTY };
            return self.launch(program, origin, source, &[]);
        };
        let ask = |query: &Query| match &self.options.host {
            Some(host) => host.lock().unwrap_or_else(PoisonError::into_inner).answer(query),
            None => query.read_host(),
        };
        let layout = stage([data.as_ref(), &self.exported()], keeps, origin.date_us, ask).map_err(
            |error| {
                let to = self.options.directory.display();
                Error::new(format!("cannot copy the data directory {data} to {to}: {error}"))
            },
        )?;
        self.relaunch(program, origin, &layout)
    }

    fn launch_on_image(&mut self, program: &Program, origin: &Origin) -> Result<(), Error> {
        let Some(data) = &origin.data else {
            return self.launch(program, origin, p::DATA_EMPTY, &[]);
        };
        let ask = |query: &Query| Ok(data.answer(query));
        let layout = stage(["/".as_ref(), &self.exported()], Attributes::ALL, origin.date_us, ask);
        let layout = layout.map_err(|error| self.process.directory.describe(&error))?;
        self.relaunch(program, origin, &layout)
    }

    /// Where [`Self::export`] writes.
    pub(super) fn exported(&self) -> PathBuf {
        self.process.directory.path().join(p::EXPORT_DIRECTORY)
    }

    /// Ends the server, and writes a directory of it as an ordinary tree. The default is its data directory. Returns
    /// the [`p::ATTRIBUTES`], which that tree has only in part.
    pub(super) fn export(&mut self, directory: Option<&str>) -> Result<Vec<u8>, Error> {
        self.message.truncate(4);
        directory
            .iter()
            .for_each(|it| put(&mut self.message, p::DATA_DIRECTORY, 0, 0, it.as_bytes()));
        self.command(p::EXPORT, 0)?;
        let mut attributes = Vec::new();
        for it in self.records().filter(|record| record.kind == p::ATTRIBUTES) {
            put(&mut attributes, it.kind, it.a, it.b, it.bytes);
        }
        Ok(attributes)
    }

    /// Moves the data directory to a new runtime of this build. Returns the records for its start.
    pub(super) fn replace_runtime(
        &mut self,
        program: &Program,
        origin: &Origin,
        keep: Keep,
    ) -> Result<Vec<u8>, Error> {
        origin.cpu.check_host()?;
        let attributes = self.export((keep == Keep::NewData).then(|| program.data_path()))?;
        let keeps = origin.keeps.unwrap_or_default();
        let mut layout = if keeps.times { attributes } else { Vec::new() };
        let process = spawn(&self.options)?;
        let describe = |error| process.directory.describe(&error);
        if keeps.links {
            layout.extend(tree::links(&self.exported()).map_err(describe)?);
            // An open checkpoint still reads these files, so the new server must not write them.
            if Arc::strong_count(&self.process.directory) == 1 {
                put(&mut layout, p::ADOPT, 0, 0, &[]);
            }
        }
        let to = process.directory.path().join(p::EXPORT_DIRECTORY);
        fs::rename(self.exported(), to).map_err(describe)?;
        self.interrupter.attach(&process);
        (self.process, self.cpu) = (process, origin.cpu.clone());
        // The export above has still read the old server's files.
        origin.image.iter().for_each(|image| self.options.use_image(image));
        Ok(layout)
    }

    /// Starts the server on the runtime's files, or on a tree at [`Self::exported`].
    pub(super) fn relaunch(
        &mut self,
        program: &Program,
        origin: &Origin,
        layout: &[u8],
    ) -> Result<(), Error> {
        self.launch(program, origin, p::DATA_EXPORTED, layout)?;
        let _ = fs::remove_dir_all(self.exported());
        Ok(())
    }
}
