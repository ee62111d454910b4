//! The server of an earlier commit, and that of this tree, side by side.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::shell;

pub(crate) fn of_this_tree(is_debug: bool) -> Result<PathBuf> {
    copy(&build(&shell::root(), is_debug)?, "this")
}

/// For who needs it only much later.
pub(crate) fn check_commit(commit: &str) -> Result<()> {
    let mut git = Command::new("git");
    let found = git.args(["cat-file", "-e", &format!("{commit}^{{commit}}")]).current_dir(shell::root()).output();
    let is_there = found.is_ok_and(|found| found.status.success());
    ensure!(is_there, "this clone lacks the commit {commit}; `git fetch --unshallow` gets the whole history");
    Ok(())
}

/// Builds the commit in a worktree of its own. Its dependencies are shared.
pub(crate) fn of_commit(commit: &str, is_debug: bool) -> Result<PathBuf> {
    let source = shell::target().join("versions").join("source");
    let _ =
        Command::new("git").args(["worktree", "remove", "--force"]).arg(&source).current_dir(shell::root()).output();
    shell::run(
        Command::new("git")
            .args(["worktree", "add", "--quiet", "--force", "--detach"])
            .arg(&source)
            .arg(commit)
            .current_dir(shell::root()),
    )?;
    let built = build(&source, is_debug).and_then(|binary| copy(&binary, commit));
    shell::run(Command::new("git").args(["worktree", "remove", "--force"]).arg(&source).current_dir(shell::root()))?;
    built
}

fn build(source: &Path, is_debug: bool) -> Result<PathBuf> {
    let mut cargo = shell::cargo_command();
    cargo.args(["build", "--package", "server"]).current_dir(source);
    if !is_debug {
        cargo.arg("--release");
    }
    shell::run(&mut cargo)?;
    Ok(shell::target().join(if is_debug { "debug" } else { "release" }).join("perpetuo"))
}

/// The next build replaces the original.
pub(crate) fn copy(binary: &Path, name: &str) -> Result<PathBuf> {
    let folder = shell::target().join("versions");
    fs::create_dir_all(&folder)?;
    let copy = folder.join(format!("perpetuo-{name}"));
    fs::copy(binary, &copy).with_context(|| format!("cannot copy {}", binary.display()))?;
    Ok(copy)
}
