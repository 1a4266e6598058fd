//! Network namespaces that simulate separate machines. They need Linux, `unshare` and `ip`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::process::Command;

use crate::process::Process;

/// A handle to an anonymous network namespace. The kernel destroys the namespace once its last
/// handle and its last process are gone.
#[derive(Debug)]
pub struct Namespace(File);

impl Namespace {
    /// The namespace of this thread.
    pub fn current() -> io::Result<Namespace> {
        File::open("/proc/thread-self/ns/net").map(Namespace)
    }

    /// Creates a namespace, and calls `connect` with the PID of a temporary process inside it.
    /// During that call, `ip` commands can refer to the namespace by this PID.
    pub fn create(connect: impl FnOnce(u32) -> io::Result<()>) -> io::Result<Namespace> {
        let (output, writer) = io::pipe()?;
        let mut holder = Process::start(
            Command::new("unshare")
                .args(["--net", "cat"])
                .stdout(writer),
        )?;
        // Wait for `cat` to echo a line, which shows that `unshare` has created the namespace.
        holder.write_stdin("ready\n")?;
        if BufReader::new(output).read_line(&mut String::new())? == 0 {
            return Err(io::Error::other("cannot create a network namespace"));
        }
        connect(holder.id())?;
        File::open(format!("/proc/{}/ns/net", holder.id())).map(Namespace)
    }

    /// Another handle to the same namespace.
    pub fn try_clone(&self) -> io::Result<Namespace> {
        self.0.try_clone().map(Namespace)
    }

    /// Runs `commands`, one per line, through `ip -batch` in this namespace.
    pub fn configure(&self, commands: &str) -> io::Result<()> {
        let mut ip = self.visit(|| Process::start(Command::new("ip").args(["-batch", "-"])))??;
        ip.write_stdin(commands)?;
        if ip.wait()?.success() {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "cannot configure a network namespace; the kernel needs `veth`:\n{commands}"
        )))
    }

    /// Moves this thread into the namespace for good.
    pub fn enter(&self) -> io::Result<()> {
        move_into(&self.0)
            .map_err(|why| io::Error::other(format!("cannot enter a network namespace: {why}")))
    }

    /// Runs `work` with the current thread temporarily inside this namespace. Any process or socket
    /// that `work` creates stays in the namespace afterwards.
    pub fn visit<T>(&self, work: impl FnOnce() -> T) -> io::Result<T> {
        let home = Namespace::current()?;
        self.enter()?;
        let result = work();
        home.enter()?;
        Ok(result)
    }
}

#[cfg(target_os = "linux")]
fn move_into(namespace: &File) -> io::Result<()> {
    use rustix::fd::AsFd;
    use rustix::thread::{LinkNameSpaceType::Network, move_into_link_name_space};
    Ok(move_into_link_name_space(namespace.as_fd(), Some(Network))?)
}

#[cfg(not(target_os = "linux"))]
fn move_into(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
