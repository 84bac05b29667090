//! The names on a simulated disk: a tree of directories, each of which is synced on its own.

use std::collections::BTreeMap;

/// The first directory is the root of the tree. A removed directory stays in the list, because a power cut
/// may bring its entry back.
#[derive(Clone, Debug)]
pub(super) struct Directories(Vec<Directory>);

#[derive(Clone, Debug, Default)]
struct Directory {
    entries: Entries,
    /// The entries at the last fsync, and their state after each change since.
    durable: Entries,
    changed: Vec<Entries>,
}

/// The name of a subdirectory ends with `/`. Where no such subdirectory exists, `/` is part of a file's name.
type Entries = BTreeMap<String, Inode>;

#[derive(Clone, Copy, Debug)]
enum Inode {
    File(usize),
    Directory(usize),
}

impl Default for Directories {
    fn default() -> Self {
        Self(vec![Directory::default()])
    }
}

impl Directories {
    /// Returns the directory that has, or would get, the entry for this path, and the name of that entry.
    fn locate<'a>(&self, mut path: &'a str) -> (usize, &'a str) {
        let mut directory = 0;
        while let Some(slash) = path.find('/')
            && slash + 1 < path.len()
            && let Some(Inode::Directory(child)) = self.0[directory].entries.get(&path[..=slash])
        {
            directory = *child;
            path = &path[slash + 1..];
        }
        (directory, path)
    }

    fn inode(&self, path: &str) -> Option<Inode> {
        if path.is_empty() {
            return Some(Inode::Directory(0));
        }
        let (directory, name) = self.locate(path);
        self.0[directory].entries.get(name).copied()
    }

    pub(super) fn file(&self, path: &str) -> Option<usize> {
        if let Inode::File(file) = self.inode(path)? { Some(file) } else { None }
    }

    fn directory(&self, path: &str) -> Option<usize> {
        if let Inode::Directory(directory) = self.inode(path)? { Some(directory) } else { None }
    }

    pub(super) fn list(&self, path: &str) -> Option<Vec<String>> {
        Some(self.0[self.directory(path)?].entries.keys().cloned().collect())
    }

    pub(super) fn all_files(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.add_files(0, "", &mut paths);
        paths
    }

    fn add_files(&self, directory: usize, prefix: &str, paths: &mut Vec<String>) {
        for (name, inode) in &self.0[directory].entries {
            let path = [prefix, name].concat();
            match inode {
                Inode::File(_) => paths.push(path),
                Inode::Directory(child) => self.add_files(*child, &path, paths),
            }
        }
    }

    /// Changes the directory that has the entry for `path`. `change` also gets the name of that entry.
    fn change(&mut self, path: &str, change: impl FnOnce(&mut Entries, &str)) {
        let (directory, name) = self.locate(path);
        let directory = &mut self.0[directory];
        change(&mut directory.entries, name);
        directory.changed.push(directory.entries.clone());
    }

    pub(super) fn link(&mut self, path: &str, file: usize) {
        self.change(path, |entries, name| _ = entries.insert(name.to_owned(), Inode::File(file)));
    }

    pub(super) fn create(&mut self, path: &str) {
        assert!(path.ends_with('/'), "the name of the directory {path:?} must end with a slash");
        if self.directory(path).is_none() {
            let inode = Inode::Directory(self.0.len());
            self.0.push(Directory::default());
            self.change(path, |entries, name| _ = entries.insert(name.to_owned(), inode));
        }
    }

    pub(super) fn remove(&mut self, path: &str) {
        self.change(path, |entries, name| _ = entries.remove(name));
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        let (directory, to) = self.locate(to);
        assert_eq!(self.locate(from).0, directory, "{from:?} must stay in its directory");
        self.change(from, |entries, from| {
            let is_renamed = |name: &&String| *name == from || from.ends_with('/') && name.starts_with(from);
            for name in Vec::from_iter(entries.keys().filter(is_renamed).cloned()) {
                if let Some(inode) = entries.remove(&name) {
                    entries.insert([to, &name[from.len()..]].concat(), inode);
                }
            }
        });
    }

    pub(super) fn sync(&mut self, path: &str) {
        if let Some(directory) = self.directory(path) {
            let directory = &mut self.0[directory];
            directory.durable.clone_from(&directory.entries);
            directory.changed.clear();
        }
    }

    /// The tree after a power cut, and the former number of each of its files. `kept_changes` gets the number
    /// of unsynced changes of a directory, and returns how many of them survive.
    pub(super) fn after_cut(&self, mut kept_changes: impl FnMut(usize) -> usize) -> (Self, Vec<usize>) {
        let mut kept = Self(Vec::new());
        let mut kept_files = Vec::new();
        // The former number of each directory of the new tree. The loop appends the subdirectories that it finds.
        let mut kept_directories = vec![0];
        while let Some(&former) = kept_directories.get(kept.0.len()) {
            let Directory { durable, changed, .. } = &self.0[former];
            let last_change = kept_changes(changed.len()).checked_sub(1);
            let mut entries = last_change.map_or(durable, |last| &changed[last]).clone();
            for inode in entries.values_mut() {
                let (number, formers) = match inode {
                    Inode::File(file) => (file, &mut kept_files),
                    Inode::Directory(directory) => (directory, &mut kept_directories),
                };
                formers.push(*number);
                *number = formers.len() - 1;
            }
            kept.0.push(Directory { durable: entries.clone(), entries, changed: Vec::new() });
        }
        (kept, kept_files)
    }
}
