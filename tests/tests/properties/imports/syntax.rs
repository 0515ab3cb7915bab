//! The part of Rust's syntax that shows what a file uses: modules, imports and paths.

/// The segments of a path, such as `crate`, `types`, `Decree`.
pub type Path = Vec<String>;

/// One name that a `use` brings into a file.
pub struct Import {
    pub name: String,
    pub path: Path,
    /// Whether other files can import the name from here.
    pub exported: bool,
}

/// What a source file declares and names, without its tests.
#[derive(Default)]
pub struct Syntax {
    /// Modules in files of their own.
    pub modules: Vec<String>,
    pub imports: Vec<Import>,
    /// Every path outside `use`; a single name is a path, too.
    pub paths: Vec<Path>,
}

impl Syntax {
    pub fn of(text: &str) -> Syntax {
        let tokens = without_tests(&tokens(text));
        let mut syntax = Syntax::default();
        let mut at = 0;
        while at < tokens.len() {
            let before = at.checked_sub(1).map_or("", |before| tokens[before]);
            match tokens[at..] {
                ["mod", name, ";", ..] => {
                    syntax.modules.push(name.to_owned());
                    at += 3;
                }
                ["use", next, ..] if next != "<" => {
                    let exported = ["pub", ")"].contains(&before);
                    at = syntax.import(&tokens, at + 1, &mut Vec::new(), exported);
                }
                [name, ..] if is_name(name) && before != "." => {
                    let mut path = vec![name.to_owned()];
                    at += 1;
                    while let ["::", next, ..] = tokens[at..]
                        && is_name(next)
                    {
                        path.push(next.to_owned());
                        at += 2;
                    }
                    syntax.paths.push(path);
                }
                _ => at += 1,
            }
        }
        syntax
    }

    /// Reads one branch of a `use`, which begins at `at` below `path`. Returns the place behind it.
    fn import(&mut self, tokens: &[&str], mut at: usize, path: &mut Path, exported: bool) -> usize {
        let depth = path.len();
        let mut name = None;
        loop {
            match tokens[at] {
                "{" => {
                    while tokens[at] != "}" {
                        at = self.import(tokens, at + 1, path, exported);
                    }
                    at += 1;
                    name = None;
                    break;
                }
                "as" => {
                    name = Some(tokens[at + 1]);
                    at += 2;
                }
                "::" => at += 1,
                "self" if !path.is_empty() => at += 1,
                segment if is_name(segment) => {
                    path.push(segment.to_owned());
                    name = Some(segment);
                    at += 1;
                }
                "," | "}" | ";" => break,
                _ => at += 1,
            }
        }
        if let Some(name) = name.map(str::to_owned).or_else(|| {
            // `self` in braces imports the module itself.
            (tokens[at - 1] == "self").then(|| path.last().expect("a module").clone())
        }) {
            let path = path.clone();
            self.imports.push(Import {
                name,
                path,
                exported,
            });
        }
        path.truncate(depth);
        at
    }
}

fn is_name(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphabetic() || c == '_')
}

/// Names, `::`, `->`, `=>` and single signs; no white space, comments, strings, characters and
/// lifetimes.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let skipped = skipped(rest);
        if skipped == 0 {
            let part = |c: char| c.is_alphanumeric() || c == '_';
            let length = match rest.find(|c| !part(c)).unwrap_or(rest.len()) {
                0 if ["::", "->", "=>"].iter().any(|sign| rest.starts_with(sign)) => 2,
                0 => rest.chars().next().map_or(0, char::len_utf8),
                name => name,
            };
            tokens.push(&rest[..length]);
            rest = &rest[length..];
        } else {
            rest = &rest[skipped..];
        }
    }
    tokens
}

/// The length of the white space, comment, string, character or lifetime at the start of `code`.
fn skipped(code: &str) -> usize {
    let through = |from: usize, end: &str| {
        let found = code[from..].find(end);
        found.map_or(code.len(), |at| from + at + end.len())
    };
    let prefix = code.len() - code.trim_start_matches(['b', 'r', '#']).len();
    if code.starts_with(char::is_whitespace) {
        code.len() - code.trim_start().len()
    } else if code.starts_with("//") {
        through(0, "\n")
    } else if code.starts_with("/*") {
        through(0, "*/")
    } else if code[prefix..].starts_with('"') {
        if code[..prefix].contains('r') {
            let hashes = code[..prefix].matches('#').count();
            return through(prefix + 1, &format!("\"{}", "#".repeat(hashes)));
        }
        let mut escaped = false;
        let end = code[prefix + 1..].find(|c| {
            let ends = c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            ends
        });
        end.map_or(code.len(), |end| prefix + end + 2)
    } else if code.starts_with("'\\") {
        through(3, "'")
    } else if code.starts_with('\'') {
        let third = code.char_indices().nth(2);
        third
            .filter(|(_, c)| *c == '\'')
            .map_or(1, |(at, _)| at + 1)
    } else {
        0
    }
}

/// Leaves out each item, field or statement under `#[cfg(test)]`.
fn without_tests<'a>(tokens: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if !tokens[at..].starts_with(&["#", "[", "cfg", "(", "test", ")", "]"]) {
            kept.push(tokens[at]);
            at += 1;
            continue;
        }
        let mut depth = 0_usize;
        at += 7;
        loop {
            match tokens[at] {
                "{" if depth == 0 => {
                    let mut braces = 0_usize;
                    loop {
                        braces += usize::from(tokens[at] == "{");
                        braces -= usize::from(tokens[at] == "}");
                        at += 1;
                        if braces == 0 {
                            break;
                        }
                    }
                    break;
                }
                "(" | "[" | "<" | "{" => depth += 1,
                ")" | "]" | ">" | "}" => depth -= 1,
                ";" | "," if depth == 0 => {
                    at += 1;
                    break;
                }
                _ => {}
            }
            at += 1;
        }
    }
    kept
}
