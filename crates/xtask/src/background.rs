//! A program that has the cores when nobody else wants them.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::shell;

/// Ends when it is dropped, with all that it has started.
pub(crate) struct Background {
    line: String,
    child: Child,
    /// Kept for the end: among the lines of other steps nobody would find it.
    output: File,
}

impl Background {
    /// Of `wanted`, the program, its arguments and its environment count. It runs in the root of the workspace.
    pub(crate) fn start(wanted: &Command) -> Result<Self> {
        let output = tempfile::tempfile()?;
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(wanted.get_program()).args(wanted.get_args()).current_dir(shell::root());
        let line = format!("{command:?}");
        for (name, value) in wanted.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let child = command.spawn().with_context(|| format!("cannot start {line}"))?;
        Ok(Self { line, child, output })
    }

    /// Waits for its end and shows what it has printed; fails when it did.
    pub(crate) fn finish(mut self) -> Result<()> {
        shell::say(&format!("$ {}", self.line));
        let status = self.child.wait()?;
        let mut printed = Vec::new();
        self.output.rewind()?;
        self.output.read_to_end(&mut printed)?;
        shell::say(String::from_utf8_lossy(&printed).trim_end());
        if !status.success() {
            bail!("{status}: {}", self.line);
        }
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // The id of one that was waited for may be another process's by now.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = shell::signal("KILL", &shell::descendants(self.child.id()));
            let _ = self.child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_failure_is_one() {
        let run =
            |script| Background::start(Command::new("sh").args(["-c", script]).env("CODE", "3")).unwrap().finish();
        run("true").unwrap();
        let error = run("exit $CODE").unwrap_err();
        assert!(error.to_string().contains("exit status: 3"), "{error}");
    }

    #[test]
    fn nothing_is_left_of_one_that_nobody_waits_for() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = ["-c", "sleep 1000 & echo $! > \"$0\"; wait", file.path().to_str().unwrap()];
        let background = Background::start(Command::new("sh").args(args)).unwrap();
        let told = || Ok(std::fs::read_to_string(file.path())?.trim().parse().ok());
        let child: u32 = shell::until("its child", told).unwrap();
        drop(background);
        shell::until("the end of its child", || Ok(shell::parent(child).is_none().then_some(()))).unwrap();
    }
}
