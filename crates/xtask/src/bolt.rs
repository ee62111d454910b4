//! Orders the code of a linked program by the ways that it takes, with LLVM's BOLT. The compiler has one count for all
//! copies of an inlined function, and leaves what is rare among what is not; a workflow runs through more code than the caches of a core hold.
//!
//! See `docs/rfd/0066-ordered-code.md`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::shell;

/// For the compiler: without them no function can be moved.
pub(crate) const KEEP_RELOCATIONS: &str = "-Clink-arg=-Wl,--emit-relocs";

/// Only what moves code. Equal functions are not folded.
const ORDER: [&str; 4] =
    ["-reorder-blocks=ext-tsp", "-reorder-functions=cdsort", "-split-functions", "-split-all-cold"];

/// Where its programs are. They find their library by the path that they were called with.
pub(crate) struct Bolt(PathBuf);

impl Bolt {
    /// That of Debian, of this version of LLVM.
    pub(crate) fn find(major: &str) -> Result<Self> {
        let home = PathBuf::from(format!("/usr/lib/llvm-{major}"));
        if !["bin/llvm-bolt", "lib/libbolt_rt_instr.a"].iter().all(|file| home.join(file).exists()) {
            shell::install(&[&format!("bolt-{major}"), &format!("libbolt-{major}-dev")])?;
        }
        Ok(Self(home.join("bin")))
    }

    /// `train` gets a copy that counts, and a path for counts of any other kind.
    ///
    /// BOLT takes a function with `.warm` or `.cold` in its symbol for a part of another, and fails with "parent function
    /// not found". The future of an `async fn warm` makes such symbols: name it otherwise.
    pub(crate) fn order(&self, binary: &Path, train: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<PathBuf> {
        let folder = binary.with_extension("bolt");
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        let [counting, counts, profile] = ["counting", "counts", "profile"].map(|name| folder.join(name));
        let ordered = folder.join(binary.file_name().context("a program has a name")?);
        fs::create_dir_all(&counts)?;
        let each = counts.join("of");
        shell::run(
            self.rewrite(binary, &counting)
                .args(["-instrument", "-instrumentation-file-append-pid", "-instrumentation-file"])
                .arg(&each),
        )?;
        train(&counting, &each)?;
        let files = fs::read_dir(&counts)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
        shell::run(Command::new(self.0.join("merge-fdata")).arg("-o").arg(&profile).args(files))?;
        fs::remove_dir_all(&counts)?;
        shell::run(self.rewrite(binary, &ordered).args(ORDER).arg("-data").arg(&profile))?;
        Ok(ordered)
    }

    fn rewrite(&self, from: &Path, to: &Path) -> Command {
        let mut command = Command::new(self.0.join("llvm-bolt"));
        command.arg(from).arg("-o").arg(to);
        command
    }
}
