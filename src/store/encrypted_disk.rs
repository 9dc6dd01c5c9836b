//! A [`Disk`] that encrypts the values of another one. The keys of the trees are only indexes and
//! fixed names.
//!
//! Each value is encrypted together with its tree and its key, so that it cannot be moved to
//! another place.

use std::{ops::ControlFlow, path::Path};

use futures_util::future::BoxFuture;

use crate::{
    StoreError,
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    encryption::EncryptionKey,
};

pub(crate) struct EncryptedDisk<D> {
    pub(crate) inner: D,
    pub(crate) key: EncryptionKey,
}

/// The value in a decrypted value of the log, whose key has `key_bytes`. For `salvage.rs`, which
/// does not know the key.
pub(crate) fn log_value(decrypted: &[u8], key_bytes: usize) -> Option<&[u8]> {
    decrypted.strip_prefix(&[Tree::Log as u8])?.get(key_bytes..)
}

impl<D: Disk> EncryptedDisk<D> {
    fn decrypt(&self, tree: Tree, key: &[u8], value: &[u8]) -> Result<Vec<u8>, StoreError> {
        let is_at_its_place = |plain: &Vec<u8>| {
            plain
                .strip_prefix(&[tree as u8])
                .is_some_and(|rest| rest.starts_with(key))
        };
        let plain = self.key.decrypt_value(value).filter(is_at_its_place);
        let mut plain = plain
            .ok_or_else(|| StoreError::damaged(self.dir(), "an encrypted value was changed"))?;
        plain.drain(..1 + key.len());
        Ok(plain)
    }
}

impl<D: Disk> Disk for EncryptedDisk<D> {
    fn dir(&self) -> &Path {
        self.inner.dir()
    }

    fn write(&self, tree: Tree, mut changes: Vec<DiskWrite>) -> Result<(), StoreError> {
        for (key, value) in &mut changes {
            if let Some(value) = value {
                let encrypted = self.key.encrypt_value(&[&[tree as u8], key, value]);
                *value = encrypted.map_err(|cause| StoreError::io(self.dir(), cause))?;
            }
        }
        self.inner.write(tree, changes)
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner
            .get(tree, key)?
            .map(|value| self.decrypt(tree, key, &value))
            .transpose()
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        before: Option<&[u8]>,
        each: ScanCallback<'_>,
    ) -> Result<(), StoreError> {
        let mut result = Ok(());
        self.inner.scan(
            tree,
            from,
            before,
            &mut |key, value| match self.decrypt(tree, key, value) {
                Ok(value) => each(key, &value),
                Err(error) => {
                    result = Err(error);
                    ControlFlow::Break(())
                }
            },
        )?;
        result
    }

    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()> {
        self.inner.barrier(done)
    }

    fn write_witness(&self, bytes: &[u8]) -> Result<(), StoreError> {
        self.inner.write_witness(bytes)
    }

    fn read_witness(&self) -> Result<Vec<u8>, StoreError> {
        self.inner.read_witness()
    }
}
