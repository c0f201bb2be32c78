//! Reads the commands of a page of the manual, so that a test runs the text that users copy.

use std::cell::Cell;
use std::path::Path;

/// The code blocks of a Markdown page. It records which `sh` blocks a test has asked for.
#[derive(Debug)]
pub struct Page {
    path: String,
    blocks: Vec<Block>,
}

#[derive(Debug)]
struct Block {
    /// The nearest heading above the block, without its `#` characters.
    heading: String,
    language: String,
    text: String,
    is_covered: Cell<bool>,
}

impl Page {
    /// Reads the page at `path`, which is relative to the root of the repository.
    ///
    /// # Panics
    ///
    /// When the page cannot be read.
    #[must_use]
    pub fn read(path: &str) -> Self {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
        let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self::parse(path, &text)
    }

    fn parse(path: &str, text: &str) -> Self {
        let mut blocks = Vec::new();
        let mut heading = "";
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if line.starts_with('#') {
                heading = line.trim_start_matches('#').trim();
            }
            let Some(language) = line.trim_start().strip_prefix("```") else { continue };
            // A block in a list is indented, and a here-document needs its lines without that indentation.
            let indentation = &line[..line.len() - line.trim_start().len()];
            let mut text = String::new();
            for line in lines.by_ref().take_while(|line| line.trim() != "```") {
                text.push_str(line.strip_prefix(indentation).unwrap_or(line));
                text.push('\n');
            }
            blocks.push(Block {
                heading: heading.to_owned(),
                language: language.to_owned(),
                text,
                is_covered: Cell::new(false),
            });
        }
        Self { path: path.to_owned(), blocks }
    }

    fn blocks_in(&self, languages: &[&str]) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(|block| languages.contains(&&*block.language))
    }

    /// Returns the commands of a block. `place` counts the blocks below `heading`, from 0.
    ///
    /// # Panics
    ///
    /// When the page has no such block.
    #[must_use]
    #[track_caller]
    pub fn commands(&self, heading: &str, place: usize) -> &str {
        let found = self.blocks_in(&["sh"]).filter(|block| block.heading == heading).nth(place);
        let Some(block) = found else {
            panic!("{} has no block {place} below {heading:?}", self.path)
        };
        block.is_covered.set(true);
        &block.text
    }

    /// Returns the text of each block in this language. This does not count as asking for it.
    pub fn listings(&self, language: &str) -> impl Iterator<Item = &str> {
        self.blocks.iter().filter(move |block| block.language == language).map(|block| &*block.text)
    }

    /// Returns the text of a `ron` or `ini` block. `place` counts those blocks below `heading`, from 0.
    ///
    /// # Panics
    ///
    /// When the page has no such block.
    #[must_use]
    #[track_caller]
    pub fn settings(&self, heading: &str, place: usize) -> &str {
        let found =
            self.blocks_in(&["ron", "ini"]).filter(|block| block.heading == heading).nth(place);
        let Some(block) = found else {
            panic!("{} has no settings {place} below {heading:?}", self.path)
        };
        &block.text
    }

    /// Declares that this test does not run a block. `reason` names the test that does, or what the block needs.
    ///
    /// # Panics
    ///
    /// When the page has no such block.
    #[track_caller]
    pub fn leave_out(&self, heading: &str, place: usize, reason: &str) {
        println!("not run here ({reason}):\n{}", self.commands(heading, place));
    }

    /// Checks that the test has asked for every block, or has left it out.
    ///
    /// # Panics
    ///
    /// When a block remains.
    #[track_caller]
    pub fn assert_covered(&self) {
        let remaining: Vec<&Block> =
            self.blocks_in(&["sh"]).filter(|block| !block.is_covered.get()).collect();
        assert!(remaining.is_empty(), "no test runs these blocks of {}: {remaining:#?}", self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::Page;

    const TEXT: &str = "\
# Title

```sh
# A comment is no heading.
first
```

## Section

```ron
(nodes: [])
```

1. A step:

   ```sh
   cat <<END
   END
   ```
";

    #[test]
    fn blocks_are_found_by_heading_and_lose_their_indentation() {
        let page = Page::parse("page.md", TEXT);
        assert_eq!(page.commands("Title", 0), "# A comment is no heading.\nfirst\n");
        assert_eq!(Vec::from_iter(page.listings("ron")), ["(nodes: [])\n"]);
        assert_eq!(page.commands("Section", 0), "cat <<END\nEND\n");
        assert_eq!(page.settings("Section", 0), "(nodes: [])\n");
        assert_eq!(page.listings("sh").count(), 2);
        page.assert_covered();
    }

    #[test]
    #[should_panic(expected = "no test runs these blocks of page.md")]
    fn a_forgotten_block_fails_the_test() {
        let page = Page::parse("page.md", TEXT);
        page.leave_out("Title", 0, "an example");
        page.assert_covered();
    }
}
