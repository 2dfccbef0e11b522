//! One row of the table of checks.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use super::change::Change;
use super::results::duration;
use crate::builds::{ALTHING, Build, Program};
use crate::command;
use crate::evidence::{self, Method};
use crate::needs::{self, Need};

pub struct Row {
    /// `group/check`, or one word.
    pub name: &'static str,
    pub tier: Tier,
    /// About how long it takes on two cores, without its builds.
    pub seconds: u64,
    pub sharing: Sharing,
    pub steps: Vec<Step>,
    /// Crates by name, files and folders (with a `/` or a `.`), and endings (`*.py`).
    pub guards: Vec<&'static str>,
    /// Whether `--changed` runs it when it guards the change.
    pub is_quick: bool,
    pub narrow: Option<Narrow>,
    /// Whether its output also goes to the terminal.
    pub is_shown: bool,
    needs: Vec<Need>,
    /// Besides those that its commands name.
    builds: Vec<Build>,
    /// The last arguments of its commands, unless [`Row::narrow`] replaces them.
    scope: &'static str,
}

/// The arguments that limit a row to what a change touches, if it touches any of it.
pub type Narrow = fn(&Change) -> Option<Vec<String>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    Gate,
    Full,
    /// Its result goes into the manual.
    Evidence,
}

/// What may run at the same time as a row. Rows start in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sharing {
    /// As `Lane`, but only one of these runs at a time.
    FixedPorts,
    /// It takes one lane. There is one for each core, with its own range of ports.
    Lane,
    /// It takes all lanes, because it uses all cores or asserts time limits.
    AllLanes,
    /// Its result does not depend on time, so it runs beside the lanes at the lowest priority.
    Background,
    /// Nothing else runs.
    Alone,
}

pub enum Step {
    /// Words with spaces between them. [`Program::named`] knows those that start with `$`.
    Command(&'static str),
    Function(fn() -> anyhow::Result<()>),
    /// It gets the server to test, so the evidence can give it another than the development build.
    WithServer(fn(&Path) -> anyhow::Result<()>),
    Evidence(Method),
}

/// A row, and the last arguments of its commands.
pub struct Selected {
    pub row: &'static Row,
    pub scope: Vec<String>,
}

pub fn gate(name: &'static str, seconds: u64) -> Row {
    Row {
        name,
        tier: Tier::Gate,
        seconds,
        sharing: Sharing::Lane,
        steps: Vec::new(),
        guards: Vec::new(),
        is_quick: true,
        narrow: None,
        is_shown: false,
        needs: Vec::new(),
        builds: Vec::new(),
        scope: "",
    }
}

/// A row of the full tier that is short enough for `--changed`, but for which the gate has no time.
pub fn quick(name: &'static str, seconds: u64) -> Row {
    Row { tier: Tier::Full, ..gate(name, seconds) }
}

pub fn full(name: &'static str, seconds: u64) -> Row {
    Row { is_quick: false, sharing: Sharing::Alone, ..quick(name, seconds) }
}

pub fn evidence(name: &'static str, seconds: u64, method: Method) -> Row {
    Row { tier: Tier::Evidence, steps: vec![Step::Evidence(method)], ..full(name, seconds) }
        .on(method.build())
}

/// Rows that all guard `guards`, besides their own.
pub fn guarding<const N: usize>(guards: &'static str, rows: [Row; N]) -> Vec<Row> {
    rows.map(|row| row.guards(guards)).into()
}

impl Row {
    pub fn runs(mut self, command: &'static str) -> Row {
        self.steps.push(Step::Command(command));
        self
    }

    pub fn runs_each(self, commands: impl Iterator<Item = &'static str>) -> Row {
        commands.fold(self, Row::runs)
    }

    pub fn calls(mut self, function: fn() -> anyhow::Result<()>) -> Row {
        self.steps.push(Step::Function(function));
        self
    }

    pub fn calls_with_server(mut self, function: fn(&Path) -> anyhow::Result<()>) -> Row {
        self.steps.push(Step::WithServer(function));
        self.on(ALTHING.build)
    }

    pub fn needs(mut self, needs: &[Need]) -> Row {
        self.needs.extend(needs);
        self
    }

    pub fn on(mut self, build: Build) -> Row {
        self.builds.push(build);
        self
    }

    pub fn guards(mut self, guards: &'static str) -> Row {
        self.guards.extend(guards.split_whitespace());
        self
    }

    pub fn sharing(self, sharing: Sharing) -> Row {
        Row { sharing, ..self }
    }

    /// Ends its commands with `whole`. In any tier, `--changed` runs it with what `narrow` returns instead.
    pub fn scoped(self, whole: &'static str, narrow: Narrow) -> Row {
        Row { scope: whole, narrow: Some(narrow), ..self }
    }

    pub fn shown(self) -> Row {
        Row { is_shown: true, ..self }
    }

    pub fn whole(&'static self) -> Selected {
        Selected { row: self, scope: self.scope.split_whitespace().map(str::to_owned).collect() }
    }

    /// Whether this is its name or its group's.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.name.split('/').next() == Some(name)
    }

    pub fn commands(&self) -> impl Iterator<Item = &'static str> {
        self.steps.iter().filter_map(|step| match step {
            Step::Command(command) => Some(*command),
            Step::Function(_) | Step::WithServer(_) | Step::Evidence(_) => None,
        })
    }

    /// The arguments of each of its calls of `e2e`.
    pub fn suites(&self) -> impl Iterator<Item = &'static str> {
        self.steps.iter().filter_map(|step| match step {
            Step::Command(command) => command.strip_prefix("$e2e "),
            Step::Evidence(Method::Suite(suite)) => suite.e2e_arguments(),
            Step::Function(_) | Step::WithServer(_) | Step::Evidence(_) => None,
        })
    }

    /// Its own guards, and the sources of its suites.
    pub fn all_guards(&self) -> Vec<String> {
        let suites = self.suites().filter_map(|line| line.split(' ').next()).map(|it| it.replace('-', "_"));
        let sources =
            suites.flat_map(|it| [format!("src/{it}"), format!("src/{it}.rs"), format!("clients/{it}"), it]);
        let sources = sources.map(|path| format!("testing/e2e/{path}"));
        self.guards.iter().map(|&guard| guard.to_owned()).chain(sources).collect()
    }

    /// # Errors
    /// The machine lacks something that cannot be installed.
    pub fn provide_needs(&self) -> anyhow::Result<()> {
        let common = if self.suites().next().is_some() { needs::OF_SUITES } else { &[] };
        needs::provide(&[&self.needs, common].concat())
    }
}

impl Selected {
    /// What must be built before it runs.
    pub fn builds(&self) -> Vec<Build> {
        let commands = self.row.commands().flat_map(str::split_whitespace).filter_map(Program::named);
        let programs = commands.chain(self.scope.iter().filter_map(|word| Program::named(word)));
        let mut builds = self.row.builds.clone();
        for program in programs {
            if !builds.contains(&program.build) {
                builds.push(program.build);
            }
        }
        builds
    }

    /// Runs its steps in this process, on programs that have been built.
    ///
    /// # Errors
    /// Those of the first step that fails.
    pub fn run(&self) -> anyhow::Result<()> {
        let expand = |word: &str| Program::named(word).map_or_else(|| word.into(), Program::path);
        self.row.steps.iter().try_for_each(|step| match step {
            Step::Command(line) => {
                println!("$ {line} {}", self.scope.join(" "));
                let mut words = line.split_whitespace().map(expand);
                let mut command = Command::new(words.next().context("a command is empty")?);
                command::run(command.args(words).args(self.scope.iter().map(|word| expand(word))))
            }
            Step::Function(function) => function(),
            Step::WithServer(function) => function(&ALTHING.path()),
            Step::Evidence(_) => evidence::run_row(self.row),
        })
    }
}

impl fmt::Display for Selected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = self.row;
        let tier = format!("{:?}", row.tier).to_lowercase();
        write!(f, "{:<28} {tier:<8} about {}", row.name, duration(row.seconds))?;
        for command in row.commands() {
            write!(f, "\n    runs    {}", format!("{command} {}", self.scope.join(" ")).trim_end())?;
        }
        let builds = self.builds().into_iter().map(super::jobs::name_of);
        let needs: Vec<String> = builds.chain(row.needs.iter().map(Need::to_string)).collect();
        if !needs.is_empty() {
            write!(f, "\n    needs   {}", needs.join(", "))?;
        }
        write!(f, "\n    guards  {}", row.guards.join(" "))
    }
}

/// What a row guards.
pub enum Guard<'a> {
    Ending(&'a str),
    Path(&'a str),
    Crate(&'a str),
}

impl Guard<'_> {
    pub fn parse(guard: &str) -> Guard<'_> {
        match guard.strip_prefix('*') {
            Some(ending) => Guard::Ending(ending),
            None if guard.contains(['/', '.']) => Guard::Path(guard),
            None => Guard::Crate(guard),
        }
    }

    /// Whether it guards `file`, which belongs to `crates`.
    pub fn covers(&self, file: &str, crates: &BTreeSet<String>) -> bool {
        match *self {
            Guard::Ending(ending) => file.ends_with(ending),
            Guard::Path(path) => file
                .strip_prefix(path.trim_end_matches('/'))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Guard::Crate(name) => crates.contains(name),
        }
    }
}
