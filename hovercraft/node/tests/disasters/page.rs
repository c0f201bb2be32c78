//! The commands of docs/operations/recovery.md, and of the reference page on data directories.

use testing::Page;

const RECOVERY: &str = "docs/operations/recovery.md";
const DIRECTORIES: &str = "docs/reference/data-directories.md";

/// Defines a variant for each block of commands: its page, its section, and its place there.
macro_rules! steps {
    ($($name:ident = $page:ident $section:literal $place:literal,)*) => {
        /// A variant that no scenario uses is dead code, which fails the lint.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Step { $($name,)* }

        const BLOCKS: &[(&str, &str, usize)] = &[$(($page, $section, $place),)*];
    };
}

steps! {
    EmptyDirectory = RECOVERY "Replace one node's directory" 0,
    Restore = RECOVERY "Restore a backup" 0,
    StartRestored = RECOVERY "Bootstrap a cluster from a backup" 0,
    SaveSurvivors = RECOVERY "Recovering from a lost majority" 0,
    RecoverSurvivors = RECOVERY "Recovering from a lost majority" 1,
    ShowInterrupted = RECOVERY "A request hangs or kills the service" 0,
    Skip = RECOVERY "A request hangs or kills the service" 1,
    UpTo = RECOVERY "A request hangs or kills the service" 2,
    SaveAfterPanic = RECOVERY "A request hangs or kills the service" 3,
    Compare = RECOVERY "States differ" 0,
    SaveTrusted = RECOVERY "States differ" 1,
    AcceptReplay = RECOVERY "A replay that differs" 0,
    RecoverHistory = DIRECTORIES "A disk went back in time" 0,
    Verify = RECOVERY "Disk corruption or missing files" 0,
    RecoverCopies = DIRECTORIES "A copy of a cluster" 0,
    SaveForNewCluster = RECOVERY "A change that needs a new cluster" 0,
}

impl Step {
    pub(super) fn command(self) -> String {
        let (path, section, place) = BLOCKS[self as usize];
        Page::read(path).commands(section, place).to_owned()
    }
}

#[test]
fn every_command_of_the_page_is_a_step() {
    for path in [RECOVERY, DIRECTORIES] {
        let page = Page::read(path);
        for (_, section, place) in BLOCKS.iter().filter(|(of, ..)| *of == path) {
            assert!(!page.commands(section, *place).is_empty());
        }
        page.assert_covered();
    }
}
