//! Writes the identity file of an open storage, when its registry changes or the file is lost.

use std::{io, mem};

use super::DiskStorage;
use crate::disk::identity::{self, Fingerprint};
use crate::disk::lost_files::{IdentityFile, NeededFile};
use crate::disk::space::shortage::with_space;

impl DiskStorage {
    /// Writes the identity from memory, if there is one, and returns when it is durable.
    pub(super) fn write_identity(&mut self) -> io::Result<()> {
        let Some(identity) = self.identity.clone() else {
            return Ok(());
        };
        let new = Fingerprint::of(self.state.node, &identity);
        // The new file is visible before it is durable, which must not end a warning.
        if self.identity_is_lost() {
            self.watch_identity(IdentityFile::Lost(new));
        }
        let (shared, node) = (&self.shared, self.state.node);
        with_space(shared, || identity::write(shared, node, &identity))?;
        self.watch_identity(IdentityFile::Written(new));
        Ok(())
    }

    /// Rewrites a lost identity file. A failure must not stop the node, which has the only copy.
    pub(super) fn restore_identity(&mut self) {
        if self.identity_is_lost()
            && self.shared.dir.is_in_place()
            && let Err(error) = self.write_identity()
        {
            let path = self.shared.dir.path(identity::FILE);
            let remedy = crate::write_access::remedy_for_warning(&error);
            let remedy = remedy.unwrap_or("check the disk and its free space");
            tracing::warn!(
                target: "biglock::disk",
                "can't rewrite {}: {error}. Do not stop or restart this node; {remedy}. The \
                 node will try again",
                path.display()
            );
        }
    }

    fn identity_is_lost(&self) -> bool {
        match self.identity_file {
            IdentityFile::Unused => false,
            IdentityFile::Written(expected) => {
                let found = NeededFile::Identity(expected).find_loss_by_reading(&self.shared);
                matches!(found, Ok(Some(_)))
            }
            IdentityFile::Lost(_) => true,
        }
    }

    pub(super) fn watch_identity(&mut self, file: IdentityFile) {
        if mem::replace(&mut self.identity_file, file) != file {
            self.shared
                .enter("watch the identity", |state| state.watch.identity = file);
        }
    }
}
