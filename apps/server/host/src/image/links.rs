//! Finds the symbolic links of a data directory that would be broken on an image.

use std::path::{Component, Path, PathBuf};

use super::Image;
use super::index::Body;

impl Image {
    /// The server's path for the target of a symbolic link, if that is outside the data directory and this image lacks
    /// it. `link` is the link's path within the data directory, which the server sees at `data`.
    ///
    /// An empty directory does not count, because it cannot have the files that the link has led to.
    #[must_use]
    pub fn missing_target(&self, data: &Path, link: &Path, target: &Path) -> Option<PathBuf> {
        let link = data.join(link.strip_prefix("/").unwrap_or(link));
        let end = without_dots(&link.parent()?.join(target));
        let is_in = |top: &&str| end.starts_with(top);
        let is_of_runtime =
            ["/dev", "/proc", "/sys", "/etc/localtime"].iter().any(is_in) && !is_in(&"/dev/shm");
        let index = &self.0.index;
        let found =
            index.resolve(end.as_os_str().as_encoded_bytes(), true).map(|id| &index.nodes[id].body);
        let is_in_image = found
            .is_some_and(|body| !matches!(body, Body::Directory(entries) if entries.is_empty()));
        (!end.starts_with(without_dots(data)) && !is_of_runtime && !is_in_image).then_some(end)
    }
}

/// The image need not have the directories above `data`, so it cannot resolve `..` there.
fn without_dots(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            result.pop();
        } else {
            result.push(component);
        }
    }
    result
}
