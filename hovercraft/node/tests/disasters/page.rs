//! The commands of docs/operations/recovery.md, and of the reference page on data directories.

const PAGES: [&str; 2] = [
    include_str!("../../../../docs/operations/recovery.md"),
    include_str!("../../../../docs/reference/data-directories.md"),
];

/// Defines a variant for each block of commands: its section, and its place there.
macro_rules! steps {
    ($($name:ident = $section:literal $place:literal,)*) => {
        /// A variant that no scenario uses is dead code, which fails the lint.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Step { $($name,)* }

        const BLOCKS: &[(&str, usize)] = &[$(($section, $place),)*];
    };
}

steps! {
    EmptyDirectory = "Replace one node's directory" 0,
    Restore = "Restore a backup" 0,
    StartRestored = "Bootstrap a cluster from a backup" 0,
    SaveSurvivors = "Recovering from a lost majority" 0,
    RecoverSurvivors = "Recovering from a lost majority" 1,
    ShowInterrupted = "A request hangs or kills the service" 0,
    Skip = "A request hangs or kills the service" 1,
    UpTo = "A request hangs or kills the service" 2,
    SaveAfterPanic = "A request hangs or kills the service" 3,
    Compare = "States differ" 0,
    SaveTrusted = "States differ" 1,
    AcceptReplay = "A replay that differs" 0,
    RecoverHistory = "A disk went back in time" 0,
    Verify = "Disk corruption or missing files" 0,
    RecoverCopies = "A copy of a cluster" 0,
    SaveForNewCluster = "A change that needs a new cluster" 0,
}

impl Step {
    pub(super) fn command(self) -> &'static str {
        let (title, place) = BLOCKS[self as usize];
        let section = PAGES
            .iter()
            .flat_map(|page| page.split("\n## "))
            .find(|it| it.starts_with(title))
            .unwrap();
        section.split("```sh\n").nth(place + 1).unwrap().split("```").next().unwrap()
    }
}

#[test]
fn every_command_of_the_page_is_a_step() {
    for page in PAGES {
        let is_on_page = |(title, _): &&(&str, usize)| page.contains(&format!("\n## {title}"));
        assert_eq!(page.matches("```sh").count(), BLOCKS.iter().filter(is_on_page).count());
    }
}
