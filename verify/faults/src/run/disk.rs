//! Gives each node a small file system as its disk. The mount is visible only in the test's
//! namespace, and disappears with it.
//!
//! When the test runs as root, the disk is an ext4 image, which can fill up, hang, be slow, or lose
//! data that was not fsynced. Otherwise the disk is in memory, and can only fill up.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};

/// The smallest size of a node's disk, in MiB. A small disk is quick to fill and to copy.
const MIN_SIZE: u64 = 96;

/// All disks.
pub struct Disks {
    /// The tmpfs directory that holds each disk's mount point and ext4 image.
    dir: PathBuf,
    /// The size of each disk, in MiB.
    size: u64,
    /// The reason why ext4 images are unavailable, or `None` if they work.
    pub no_images: Option<String>,
}

/// The disk of one node.
pub struct Disk {
    mount: PathBuf,
    /// The path of the ext4 image, and a counter from which `lose_power` derives a new file name
    /// each time it copies the image. `None` for a tmpfs disk.
    image: Option<(PathBuf, u32)>,
    /// The shell process that freezes the file system during a stall. Closing its stdin ends the
    /// stall.
    staller: Option<Child>,
}

/// How the writes of a disk are blocked.
#[derive(Clone, Copy, Debug)]
pub enum Stall {
    /// Writes are blocked all the time.
    Stuck,
    /// Writes are blocked for 60 ms out of every 80 ms.
    Slow,
}

impl Disks {
    /// Mounts a tmpfs on `dir`, which must be empty, and tests whether ext4 images can be used.
    /// More `clients` write more between two snapshots, so they get larger disks.
    pub fn new(dir: &Path, clients: u16) -> anyhow::Result<Disks> {
        let size = MIN_SIZE.max(u64::from(clients) / 2);
        let total = format!("size={}M", size * 24);
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", &total, "faults"])
            .arg(dir))?;
        let mut disks = Disks {
            dir: dir.into(),
            size,
            no_images: None,
        };
        disks.no_images = disks.create(0).err().map(|error| format!("{error:#}"));
        Ok(disks)
    }

    /// Creates the empty disk of a node.
    pub fn create(&self, node: u8) -> anyhow::Result<Disk> {
        let mount = self.dir.join(format!("node-{node}"));
        fs::create_dir(&mount).with_context(|| format!("cannot create {}", mount.display()))?;
        if self.no_images.is_some() {
            run(Command::new("mount")
                .args(["-t", "tmpfs", "-o", &format!("size={}M", self.size), "disk"])
                .arg(&mount))?;
            let (image, staller) = (None, None);
            return Ok(Disk {
                mount,
                image,
                staller,
            });
        }
        let image = self.dir.join(format!("image-{node}"));
        let file = File::create(&image)?;
        file.set_len(self.size << 20)?;
        run(Command::new("mkfs.ext4")
            .args(["-q", "-F", "-m", "0"])
            .arg(&image))?;
        mount_image(&image, &mount)?;
        Ok(Disk {
            mount,
            image: Some((image, 0)),
            staller: None,
        })
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        // Unmount the tmpfs, so that the directory beneath it can be deleted.
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.dir));
    }
}

impl Disk {
    /// The directory for the data of the node.
    pub fn data(&self) -> PathBuf {
        self.mount.join("data")
    }

    /// Fills the disk, except for `left` bytes.
    pub fn fill(&self, left: u64) -> anyhow::Result<()> {
        let path = self.ballast();
        let mut ballast = File::create(&path)?;
        let block = vec![1; 1 << 16];
        // Write until the disk is full. The last write may be partial.
        while ballast.write(&block).is_ok_and(|length| length > 0) {}
        // Fsync, because the file system may otherwise delay allocating the blocks.
        let _ = ballast.sync_all();
        let length = ballast.metadata()?.len();
        ballast.set_len(length.saturating_sub(left))?;
        Ok(())
    }

    /// Frees the space that [`fill`](Disk::fill) has taken. The deletion is fsynced, so that a
    /// power failure cannot undo it.
    pub fn free(&self) -> anyhow::Result<()> {
        fs::remove_file(self.ballast())
            .and_then(|()| File::open(&self.mount)?.sync_all())
            .context("cannot delete the file that filled a disk")
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("ballast")
    }

    /// Blocks or slows all writes until [`resume`](Disk::resume). A child process freezes the file
    /// system, and always unfreezes it before exiting, even if this test is killed.
    pub fn stall(&mut self, stall: Stall) -> anyhow::Result<()> {
        let script = match stall {
            Stall::Stuck => "fsfreeze --freeze \"$0\" && cat; fsfreeze --unfreeze \"$0\"",
            Stall::Slow => {
                "while timeout 0.02 cat; [ $? = 124 ]; do \
                     fsfreeze --freeze \"$0\" && sleep 0.06; fsfreeze --unfreeze \"$0\"; \
                 done"
            }
        };
        let staller = Command::new("sh")
            .args(["-c", script])
            .arg(&self.mount)
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        self.staller = Some(staller);
        Ok(())
    }

    /// Ends a stall, and waits until the disk works.
    pub fn resume(&mut self) {
        if let Some(mut staller) = self.staller.take() {
            drop(staller.stdin.take());
            let _ = staller.wait();
        }
    }

    /// Simulates a power failure by discarding the data that has not been flushed to the disk
    /// image. No process may be using the disk during this call.
    pub fn lose_power(&mut self) -> anyhow::Result<()> {
        let Some((image, number)) = &mut self.image else {
            return Ok(());
        };
        // The image holds only the data that the file system has flushed so far. Copy it before
        // unmounting, which would flush the rest.
        let copy = image.with_extension(number.to_string());
        run(Command::new("cp")
            .arg("--sparse=always")
            .arg(&*image)
            .arg(&copy))?;
        run(Command::new("umount").arg(&self.mount))?;
        fs::remove_file(&*image)?;
        mount_image(&copy, &self.mount)?;
        (*image, *number) = (copy, *number + 1);
        Ok(())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.resume();
        // Unmount now, or the disk would exist until the mount namespace is destroyed.
        let _ = run(Command::new("umount").arg(&self.mount));
        let _ = fs::remove_dir(&self.mount);
        if let Some((image, _)) = &self.image {
            let _ = fs::remove_file(image);
        }
    }
}

/// Mounts an ext4 image. The long journal commit interval keeps the file system from writing in the
/// background while `lose_power` copies the image.
fn mount_image(image: &Path, dir: &Path) -> anyhow::Result<()> {
    run(Command::new("mount")
        .args(["-t", "ext4", "-o", "loop,commit=300"])
        .args([image, dir]))
}

/// Runs a command. If it fails, the error includes its stderr.
fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.get_program().display().to_string();
    let output = command.output();
    let output = output.with_context(|| format!("`{name}` is missing"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`{name}` failed: {}",
        errors.trim()
    );
    Ok(())
}
