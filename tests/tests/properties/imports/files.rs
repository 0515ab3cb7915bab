//! The source files of each crate, and which file defines what a path names.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, fs, path};

use crate::imports::syntax::{Path, Syntax};

/// The crates of the workspace, with their root files.
const ROOTS: [(&str, &str); 9] = [
    ("crypto", "lib.rs"),
    ("net", "lib.rs"),
    ("engine/protocol", "lib.rs"),
    ("engine", "lib.rs"),
    ("adapters", "lib.rs"),
    ("bench", "lib.rs"),
    ("tests/sim", "lib.rs"),
    ("tests", "lib.rs"),
    ("tools", "main.rs"),
];

/// A source file that is more than tests.
pub struct File {
    crate_name: String,
    pub below_src: path::PathBuf,
    module: Path,
    syntax: Syntax,
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/src/{}", self.crate_name, self.below_src.display())
    }
}

impl File {
    /// Every path that stands in the file, those of its imports included.
    pub fn all_paths(&self) -> impl Iterator<Item = &Path> {
        let imports = self.syntax.imports.iter().map(|import| &import.path);
        imports.chain(&self.syntax.paths)
    }

    /// Whether a path in the file holds this name, such as `Mutex` or `std::fs`.
    pub fn names(&self, name: &str) -> bool {
        let name: Vec<&str> = name.split("::").collect();
        self.all_paths()
            .any(|path| path.windows(name.len()).any(|part| part == name))
    }
}

/// The files of a crate, by the modules that they are.
pub struct Crate {
    pub name: String,
    pub files: BTreeMap<Path, File>,
}

pub fn crates() -> Vec<Crate> {
    let workspace = path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |(name, root)| {
        let mut sources = BTreeMap::new();
        let src = workspace.join(name).join("src");
        let mut folders = vec![src.clone()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).expect("a folder of sources") {
                let path = entry.expect("an entry of it").path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    let below = path.strip_prefix(&src).expect("below src");
                    let text = fs::read_to_string(&path).expect("a source file");
                    sources.insert(below.to_string_lossy().into_owned(), text);
                }
            }
        }
        Crate::read(name, root, &sources)
    };
    ROOTS.map(read).into()
}

impl Crate {
    /// Follows the declarations of modules from the root file, so that files of tests stay out.
    pub fn read(name: &str, root: &str, sources: &BTreeMap<String, String>) -> Crate {
        let mut files = BTreeMap::new();
        let mut waiting = vec![(Vec::new(), root.to_owned())];
        while let Some((module, below_src)) = waiting.pop() {
            let syntax = Syntax::of(&sources[&below_src]);
            for child in &syntax.modules {
                let module: Path = module.iter().chain([child]).cloned().collect();
                let path = module.join("/");
                let mut places = [format!("{path}.rs"), format!("{path}/mod.rs")].into_iter();
                let place = places.find(|place| sources.contains_key(place));
                waiting.push((module, place.expect("a declared module has a file")));
            }
            let file = File {
                crate_name: name.to_owned(),
                below_src: below_src.into(),
                module: module.clone(),
                syntax,
            };
            files.insert(module, file);
        }
        Crate {
            name: name.to_owned(),
            files,
        }
    }

    /// The names that a file uses of other files of the crate, by file.
    ///
    /// A name that a file only exports for others does not count, nor what a module takes of the
    /// modules around it: its file is a part of theirs.
    pub fn used_by(&self, file: &File) -> BTreeMap<String, BTreeSet<String>> {
        let mut used: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let imports = file.syntax.imports.iter().filter(|import| !import.exported);
        for path in imports.map(|import| &import.path).chain(&file.syntax.paths) {
            if let Some((defines, name)) = self.definition(&file.module, path)
                && !file.module.starts_with(&defines.module)
            {
                used.entry(defines.to_string()).or_default().insert(name);
            }
        }
        used
    }

    /// The file that defines what `path` names in `module`, and the name there. None for modules
    /// and for what another crate defines.
    fn definition(&self, module: &[String], path: &[String]) -> Option<(&File, String)> {
        let mut module = module.to_vec();
        for (place, segment) in path.iter().enumerate() {
            let file = &self.files[&module];
            match &**segment {
                "crate" => module.clear(),
                "self" => {}
                "super" => {
                    module.pop();
                }
                name if file.syntax.modules.iter().any(|child| child == name) => {
                    module.push(name.to_owned());
                }
                name => {
                    let mut imports = file.syntax.imports.iter();
                    let import =
                        imports.find(|import| import.name == name && import.path[0] != name);
                    if let Some(import) = import {
                        let path = [&import.path, &path[place + 1..]].concat();
                        return self.definition(&module, &path);
                    }
                    return (place > 0).then(|| (file, name.to_owned()));
                }
            }
        }
        None
    }
}
