//! Selects the files of a server's root image.
//!
//! The image has each file at its path on the host, with the directories and symbolic links that lead there. It has no
//! modification times, so hosts with equal files make equal images.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::index::SYMLINKS_MAX;
use super::pack::{Tree, refuse_existing};
use super::{Image, failed, packages, programs, secrets};

/// What servers use without depending on it, such as locales and time zones.
const BASE: [&str; 7] = [
    "/etc/ld.so.cache",
    "/etc/protocols",
    "/etc/services",
    "/usr/lib/locale",
    "/usr/share/locale/locale.alias",
    "/usr/share/zoneinfo",
    "/var/run",
];
/// `system` and `popen` run it.
const SHELL: &str = "/bin/sh";

/// The runtime has its own.
const REPLACED: [&str; 4] = ["/dev", "/etc/localtime", "/proc", "/sys"];
/// Documentation, translations and the package manager's files. Only [`Recipe::add`] includes them.
const UNNEEDED: [&str; 11] = [
    "/usr/share/bug",
    "/usr/share/doc",
    "/usr/share/doc-base",
    "/usr/share/info",
    "/usr/share/lintian",
    "/usr/share/locale",
    "/usr/share/man",
    "/var/cache/apt",
    "/var/cache/debconf",
    "/var/lib/apt",
    "/var/lib/dpkg",
];

/// The options of `hovercraft-ctl server image`, which its errors name. Paths in the image are absolute.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Recipe {
    /// A directory that replaces the host's root directory, and is included whole. It excludes packages and programs.
    pub from: Option<PathBuf>,
    /// Installed Debian packages, which bring their dependencies.
    pub packages: Vec<String>,
    /// Packages that are not included as dependencies.
    pub without: Vec<String>,
    /// Programs, which bring their interpreters and shared libraries. A name without a slash is searched in `PATH`.
    pub programs: Vec<PathBuf>,
    /// Files and whole directories. A secret is included only if it is named here itself.
    pub add: Vec<PathBuf>,
    /// Files and whole directories to leave out.
    pub exclude: Vec<PathBuf>,
}

impl Recipe {
    /// Writes the image to the new file `out`. Returns it with warnings about what it lacks.
    ///
    /// # Errors
    ///
    /// If something that the recipe names is missing, and as [`Image::pack`].
    pub fn write(&self, out: &Path) -> io::Result<(Image, Vec<String>)> {
        refuse_existing(out)?;
        let mut selection = Selection::new(self)?;
        for path in &self.add {
            selection.add_named(path)?;
        }
        match &self.from {
            None => selection.add_from_host(self)?,
            Some(_) if self.packages.is_empty() && self.programs.is_empty() => {
                selection.add_tree(Path::new("/"), Scope::Needed)?;
            }
            Some(_) => return Err(io::Error::other("--from excludes --package and --program")),
        }
        selection.tree.write(out)?;
        Ok((Image::open(out)?, selection.warnings.into_iter().collect()))
    }
}

/// Whether a path is included if it is [`UNNEEDED`].
#[derive(Clone, Copy, Eq, PartialEq)]
enum Scope {
    Needed,
    All,
}

/// The result of a lookup. No path has a symbolic link before its last name.
struct Route {
    /// The directories and symbolic links that the lookup passed.
    steps: Vec<PathBuf>,
    end: PathBuf,
}

struct Selection {
    root: PathBuf,
    excluded: Vec<PathBuf>,
    /// What the recipe names itself, and the routes to it.
    named: BTreeSet<PathBuf>,
    tree: Tree,
    warnings: BTreeSet<String>,
}

impl Selection {
    fn new(recipe: &Recipe) -> io::Result<Self> {
        let root = recipe.from.clone().unwrap_or_else(|| "/".into());
        fs::read_dir(&root).map_err(|error| failed("read the directory", &root, &error))?;
        let (excluded, named, warnings) = Default::default();
        let mut selection = Self { root, excluded, named, tree: Tree::without_times(), warnings };
        for path in &recipe.exclude {
            match selection.route(path, false)? {
                Some(route) => selection.excluded.push(route.end),
                None => selection.warn(format!("--exclude {} does not exist", path.display())),
            }
        }
        Ok(selection)
    }

    fn warn(&mut self, text: String) {
        self.warnings.insert(text);
    }

    fn source(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Looks up a path below the root. Returns `None` if it does not exist.
    fn route(&self, path: &Path, follows_last: bool) -> io::Result<Option<Route>> {
        let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
        let (mut names, mut symlinks) = (reversed(path), 0);
        let (mut steps, mut end) = (Vec::new(), PathBuf::from("/"));
        while let Some(name) = names.pop() {
            match name.to_str() {
                Some("/") => end = name.into(),
                Some(".") => {}
                Some("..") => _ = end.pop(),
                _ => {
                    end.push(name);
                    let source = self.source(&end);
                    match fs::read_link(&source) {
                        Ok(_) if symlinks == SYMLINKS_MAX => return Ok(None),
                        Ok(target) if follows_last || !names.is_empty() => {
                            names.extend(reversed(&target));
                            symlinks += 1;
                            steps.push(end.clone());
                            end.pop();
                        }
                        Err(error) if is_missing(&error) => return Ok(None),
                        Err(error) if error.kind() != io::ErrorKind::InvalidInput => {
                            return Err(failed("read", &source, &error));
                        }
                        _ => steps.extend((!names.is_empty()).then(|| end.clone())),
                    }
                }
            }
        }
        Ok(Some(Route { steps, end }))
    }

    fn is_excluded(&self, path: &Path, scope: Scope) -> bool {
        let is_below = |list: &[&str]| list.iter().any(|it| path.starts_with(it));
        self.excluded.iter().any(|it| path.starts_with(it))
            || is_below(&REPLACED)
            || scope == Scope::Needed && is_below(&UNNEEDED) && !self.tree.contains(path)
    }

    /// Adds one entry, whose directory is in the tree. Returns false if it is left out.
    fn admit(&mut self, path: &Path, scope: Scope) -> io::Result<bool> {
        if self.is_excluded(path, scope) {
            return Ok(false);
        }
        if path == Path::new("/") || self.tree.contains(path) {
            return Ok(true);
        }
        let source = self.source(path);
        if !self.named.contains(path)
            && let Some(reason) = secrets::suspect(&source, path)?
        {
            let path = path.display();
            self.warn(format!("left out {path}, because {reason}. `--add {path}` includes it"));
            return Ok(false);
        }
        self.tree.insert(&source, path).map(|_| true)
    }

    /// Returns false if a part of the route is left out.
    fn admit_route(&mut self, route: &Route, scope: Scope) -> io::Result<bool> {
        let mut paths = route.steps.iter().chain([&route.end]);
        if paths.clone().any(|path| self.is_excluded(path, scope)) {
            return Ok(false);
        }
        paths.try_fold(true, |is_open, path| Ok(is_open && self.admit(path, scope)?))
    }

    /// If `path` is a symbolic link to a file, this adds that file.
    fn add_target(&mut self, path: &Path) -> io::Result<()> {
        // A link into a private directory stays dangling.
        if self.source(path).is_symlink()
            && let Ok(Some(route)) = self.route(path, true)
            && self.source(&route.end).is_file()
        {
            self.admit_route(&route, Scope::Needed)?;
        }
        Ok(())
    }

    /// Adds a path without what is below it. Returns its path in the image, unless it is missing or left out.
    fn add_entry(&mut self, path: &Path, scope: Scope) -> io::Result<Option<PathBuf>> {
        let Some(route) = self.route(path, false)? else { return Ok(None) };
        if !self.admit_route(&route, scope)? {
            return Ok(None);
        }
        self.add_target(&route.end)?;
        Ok(Some(route.end))
    }

    /// Adds a path with all that is below it, if it exists.
    fn add_tree(&mut self, path: &Path, scope: Scope) -> io::Result<()> {
        let mut pending = Vec::from_iter(self.add_entry(path, scope)?);
        while let Some(path) = pending.pop() {
            let source = self.source(&path);
            // The root directory itself may be named by a link.
            if source.is_symlink() && path != Path::new("/") {
                self.add_target(&path)?;
            } else if source.is_dir() {
                let unreadable = |error| failed("read the directory", &source, &error);
                for entry in fs::read_dir(&source).map_err(unreadable)? {
                    let path = path.join(entry.map_err(unreadable)?.file_name());
                    pending.extend(self.admit(&path, scope)?.then_some(path));
                }
            }
        }
        Ok(())
    }

    /// Adds a path that the user has named, and what it leads to.
    fn add_named(&mut self, path: &Path) -> io::Result<()> {
        let refusal = |cause| failed("add", path, &io::Error::other(cause));
        let route = self.route(path, true)?.ok_or_else(|| refusal("it does not exist"))?;
        self.named.extend(route.steps.iter().chain([&route.end]).cloned());
        if !self.admit_route(&route, Scope::All)? {
            return Err(refusal("--exclude names it, or the runtime replaces it"));
        }
        self.add_tree(&route.end, Scope::All)
    }

    fn add_from_host(&mut self, recipe: &Recipe) -> io::Result<()> {
        for name in &recipe.programs {
            let program = programs::find(name)?;
            let needs = programs::needs(&program)?;
            self.add_named(&program)?;
            needs.iter().try_for_each(|path| self.add_tree(path, Scope::All))?;
        }
        let shell = programs::needs(Path::new(SHELL))?;
        for path in BASE.into_iter().chain([SHELL]).map(PathBuf::from).chain(shell) {
            self.add_tree(&path, Scope::All)?;
        }
        if recipe.packages.is_empty() {
            return Ok(());
        }
        let (names, warnings) = packages::closure(&recipe.packages, &recipe.without)?;
        self.warnings.extend(warnings);
        for path in packages::files(&names)? {
            let is_left_out = self.add_entry(&path, Scope::Needed)?.is_none();
            // Container images delete manual pages, wherever they are.
            let is_needed =
                !self.is_excluded(&path, Scope::Needed) && !path.iter().any(|it| it == "man");
            if is_left_out && is_needed && self.route(&path, false)?.is_none() {
                self.warn(format!("{} belongs to a package, but is missing", path.display()));
            }
        }
        for link in packages::alternatives()? {
            if let Some(route) = self.route(&link, true)?
                && self.tree.contains(&route.end)
            {
                self.admit_route(&route, Scope::Needed)?;
            }
        }
        Ok(())
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
