use std::collections::BTreeSet;

use twostep_engine::__private::mount;
use twostep_engine::disk::folder::DiskFolder;

use super::*;

/// A disk with one durable folder.
fn disk(seed: u64) -> (SimFileSystem, Arc<dyn Folder>) {
    let disk = SimFileSystem::new(Random::new(seed));
    let _mounted = mount(Arc::new(disk.clone()));
    (disk, DiskFolder::create(Path::new("/node")).unwrap())
}

fn read(disk: &SimFileSystem, path: &str) -> Option<Vec<u8>> {
    let file = disk.open_file(Path::new(path), Access::Read).ok()?;
    let mut bytes = vec![9; position(file.size().unwrap()).unwrap()];
    file.read_at(&mut bytes, 0).unwrap();
    Some(bytes)
}

/// All that the file `/node/a` can be after `work` and a crash.
fn outcomes(fate: DiskFate, work: impl Fn(&dyn Folder)) -> BTreeSet<Option<Vec<u8>>> {
    let outcome = |seed| {
        let (disk, folder) = disk(seed);
        work(&*folder);
        disk.crash(fate);
        read(&disk, "/node/a")
    };
    (0..200).map(outcome).collect()
}

fn durable(folder: &dyn Folder, name: &str, bytes: &[u8]) -> Box<dyn File> {
    let file = folder.create(name).unwrap();
    file.write_at(bytes, 0).unwrap();
    file.sync().and_then(|()| folder.sync()).unwrap();
    file
}

#[test]
fn a_replacement_needs_the_sync_of_its_file_and_of_its_directory() {
    let replace = |syncs_file: bool, syncs_folder: bool| {
        let left = outcomes(DiskFate::Torn, |folder| {
            durable(folder, "a", b"old");
            let next = folder.create("b").unwrap();
            next.write_at(b"new", 0).unwrap();
            syncs_file.then(|| next.sync().unwrap());
            folder.rename("b", "a").unwrap();
            syncs_folder.then(|| folder.sync().unwrap());
        });
        Vec::from_iter(
            left.into_iter()
                .map(|bytes| String::from_utf8(bytes.unwrap()).unwrap()),
        )
    };
    assert_eq!(replace(true, true), ["new"]);
    assert_eq!(replace(true, false), ["new", "old"]);
    assert_eq!(replace(false, true), ["", "\0\0\0", "new"]);
}

#[test]
fn unsynced_writes_tear_between_sectors() {
    let overwrite = |folder: &dyn Folder| {
        let file = durable(folder, "a", &[1; 4608]);
        file.write_at(&[2; 2], 4095).unwrap();
        file.write_at(&[3], 4096).unwrap();
    };
    let middles = |fate| {
        let middle = |bytes: Vec<u8>| <[u8; 4]>::try_from(&bytes[4094..4098]).unwrap();
        Vec::from_iter(outcomes(fate, overwrite).into_iter().flatten().map(middle))
    };
    let all = [1, 2].map(|left| [1, 2, 3].map(|right| [1, left, right, 1]));
    assert_eq!(middles(DiskFate::Torn), all.concat());
    assert_eq!(middles(DiskFate::TailLost), [[1; 4]]);
    assert_eq!(middles(DiskFate::Kept), [[1, 2, 3, 1]]);
    assert!(middles(DiskFate::AllLost).is_empty());
}

#[test]
fn a_cut_is_undone_whole_and_only_a_broken_disk_loses_synced_bytes() {
    let cut = outcomes(DiskFate::Torn, |folder| {
        durable(folder, "a", &[1; 5000]).set_len(3).unwrap();
    });
    assert_eq!(cut, [3, 5000].map(|len| Some(vec![1; len])).into());
    let lost = outcomes(DiskFate::SyncedLost, |folder| {
        let file = durable(folder, "a", &[1]);
        for offset in [1, 2] {
            file.write_at(&[1], offset)
                .and_then(|()| file.sync())
                .unwrap();
        }
    });
    assert_eq!(lost, [2, 3].map(|len| Some(vec![1; len])).into());
}

#[test]
fn a_second_name_outlives_the_first_and_a_new_directory_needs_its_parent_synced() {
    let (disk, folder) = disk(0);
    durable(&*folder, "a", b"body")
        .preallocate(1 << 36)
        .unwrap();
    let path = Path::new;
    disk.create_folder(path("/node/order"), true).unwrap();
    disk.link(path("/node/a"), path("/node/order/b")).unwrap();
    assert_eq!(disk.metadata(path("/node/a")).unwrap().links, 2);
    folder.remove("a").unwrap();
    disk.open_folder(path("/node/order"), true)
        .unwrap()
        .sync()
        .unwrap();
    let second = disk.metadata(path("/node/order/b")).unwrap();
    assert_eq!((second.links, second.bytes), (1, 1 << 36));
    disk.crash(DiskFate::TailLost);
    assert_eq!(disk.list(path("/node")).unwrap(), ["a"]);
    disk.remove_folder_all(path("/node")).unwrap();
    assert!(disk.list(path("/")).unwrap().is_empty());
}

#[test]
fn a_full_disk_reads_and_a_stopped_machine_does_nothing() {
    let (disk, folder) = disk(0);
    let file = durable(&*folder, "a", b"old");
    disk.set_failing(Some(ErrorKind::StorageFull));
    assert_eq!(
        file.write_at(b"new", 0).unwrap_err().kind(),
        ErrorKind::StorageFull
    );
    assert_eq!((folder.free_bytes().unwrap(), file.size().unwrap()), (0, 3));
    disk.set_failing(None);
    disk.fail_after(1);
    file.write_at(b"new", 0).unwrap();
    assert!(!disk.has_failed() && file.sync().is_err() && disk.has_failed());
    disk.crash(DiskFate::Kept);
    assert!(file.size().is_err() && folder.list().is_err());
    assert_eq!(read(&disk, "/node/a").unwrap(), b"new");
    disk.crash(DiskFate::TailLost);
    assert_eq!(read(&disk, "/node/a").unwrap(), b"old");
}
