//! `twostep restore`, and what it shares with `twostep cluster new --backup`.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::{fs, io};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use twostep_engine::__private::salvage::{
    Choices, Dispute, OldClients, Salvage, Source, Unconfirmed, names, share_backup,
};
use twostep_engine::__private::{Heritage, Rule, check_unused, create_at};
use twostep_engine::configuration::{Configuration, PROTOCOL_VERSION};
use twostep_engine::node::backup::BACKUP_FOLDER;
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::testnet::{TestnetPlan, node_folder};
use twostep_engine::types::NodeId;

use crate::arguments::TentativeFlag;
use crate::backup::{check, describe, faults_in_words, progress};
use crate::founding::{self, CompressionFlag, restored_now};
use crate::testnet::TestnetArgs;

/// The copy of the backup, within the directory of the new cluster, until the learners have it.
const INCOMING_FOLDER: &str = "restore.new";
const NOT_MADE: &str = "no cluster was made";
/// How much of a disputed value the operator sees: its first requests, and their last bytes.
const SHOWN_REQUESTS: usize = 20;
const SHOWN_BYTES: usize = 60;

#[derive(Args)]
pub struct RestoreArgs {
    /// The directory that `twostep backup` created. After a disaster, pass the backups of all
    /// surviving nodes
    #[arg(required = true)]
    backup: Vec<PathBuf>,
    /// Start the new cluster with the newest protocol version. Use it to continue the order of a
    /// version 2 backup
    #[arg(long)]
    upgrade: bool,
    #[command(flatten)]
    compression: CompressionFlag,
    #[command(flatten)]
    restore: RestoreFlags,
    #[command(flatten)]
    cluster: TestnetArgs,
}

#[derive(Args)]
pub struct RestoreFlags {
    /// Restore only the state, and start a new order at decree 1. Old cursors then fail with HTTP
    /// status 409. Use it if clients or gateways of release 0.2.0 must connect
    #[arg(long, requires = "backup")]
    new_order: bool,
    /// Do not restore the old cluster's clients. Use it if their keys have leaked, or if a client
    /// was revoked after the backup
    #[arg(long, requires = "backup")]
    new_clients: bool,
    /// Restore the intact parts of corrupt or incomplete backups, and report what is lost
    #[arg(long, requires = "backup")]
    partial: bool,
    /// Omit everything after the snapshot. Use it if the new nodes run a release before 0.4.0
    #[arg(long, requires = "backup", conflicts_with_all = ["choose", "trust_votes"])]
    snapshot_only: bool,
    /// Treat votes as decided even with backups of fewer than f+1 nodes, and take decrees that the
    /// restore cannot check. The restored order may then differ from what the old cluster decided
    #[arg(long, requires = "backup")]
    trust_votes: bool,
    /// Resolve a decree whose votes conflict. `DECREE=NODE` takes that node's vote, and
    /// `DECREE=none` truncates the order before the decree. You can repeat this flag
    #[arg(long, requires = "backup", value_name = "DECREE=NODE|none")]
    choose: Vec<Choice>,
}

#[derive(Clone, Copy)]
struct Choice {
    decree: u64,
    node: Option<NodeId>,
}

impl FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Choice, Self::Err> {
        let parse = || {
            let (decree, node) = text.split_once('=')?;
            let node = match node {
                "none" => None,
                number => Some(NodeId(number.parse().ok()?)),
            };
            Some(Choice {
                decree: decree.parse().ok()?,
                node,
            })
        };
        parse().ok_or("expected DECREE=NODE or DECREE=none, such as 1280=2")
    }
}

pub fn run(args: &RestoreArgs) -> Result<ExitCode> {
    let mut plan = args.cluster.plan()?;
    check_unused(&args.cluster.dir).context(NOT_MADE)?;
    let mut salvage = args.restore.settle(&args.backup)?;
    let version = args.upgrade.then_some(PROTOCOL_VERSION);
    let mut heritage = args
        .restore
        .begin(&mut plan, &salvage, version, args.cluster.tentative);
    let chosen = Vec::from_iter(args.cluster.tunables.overrides()?.iter().map(|one| one.key));
    let inherited = salvage.bequeath(&mut plan.options, &chosen);
    inherited.map_err(|why| anyhow!("{}: {why}", args.backup[0].display()))?;
    let machine = plan.options.state_machine;
    args.compression.apply(&mut heritage, machine)?;
    let configuration = create(&args.cluster.dir, &plan, &heritage, &salvage)?;
    print_notice!("This is a new cluster. Its nodes and admins have new keys.");
    founding::show(&configuration);
    let needed = salvage.cluster().configuration.admins().needed;
    if configuration.admins().needed < needed {
        print_notice!(
            "A change needed {needed} admins in the old cluster, and needs fewer now. To keep that, restore with --admins and --admins-needed."
        );
    }
    args.cluster.print_next_steps(&plan, &configuration);
    Ok(ExitCode::SUCCESS)
}

/// The long copy comes before the first key. So an interrupted restore leaves no cluster, and can be
/// repeated. The learners share the files of that copy.
fn create(
    dir: &Path,
    plan: &TestnetPlan,
    heritage: &Heritage,
    salvage: &Salvage,
) -> Result<Configuration> {
    let copy = dir.join(INCOMING_FOLDER);
    let remove_copy = || match fs::remove_dir_all(&copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", copy.display())),
    };
    remove_copy()?;
    let is_new = !dir.exists();
    fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let written = salvage.write(&copy, heritage, &progress("copying"));
    let made = written
        .map_err(anyhow::Error::from)
        .and_then(|()| Ok(create_at(dir, plan, heritage)?));
    let configuration = made.context(NOT_MADE).inspect_err(|_| {
        // The error that has led here matters more than these two.
        let _ = remove_copy();
        let _ = is_new.then(|| fs::remove_dir(dir));
    })?;
    for node in configuration.learners().iter() {
        share_backup(&copy, &node_folder(dir, node).join(BACKUP_FOLDER)).with_context(|| {
            let dir = dir.display();
            format!("the cluster in {dir} is incomplete, so delete it before you try again")
        })?;
    }
    remove_copy()?;
    Ok(configuration)
}

impl RestoreFlags {
    /// Whether the new nodes need something else than a copy of a lone backup.
    pub fn changes_backup(&self) -> bool {
        self.partial || self.snapshot_only || self.trust_votes
    }

    /// Checks the backups, and says what a new cluster gets from them.
    pub fn settle(&self, folders: &[PathBuf]) -> Result<Salvage> {
        let choices = Choices {
            disputed: self.choose.iter().map(|it| (it.decree, it.node)).collect(),
            trusts_votes: self.trust_votes,
        };
        ensure!(
            choices.disputed.len() == self.choose.len(),
            "--choose: name each decree once"
        );
        let salvage = Salvage::settle(self.open(folders)?, &choices)?;
        if let Some(dispute) = &salvage.tail.dispute {
            bail!(dispute_in_words(dispute));
        }
        let mut chosen = choices.disputed.keys();
        if let Some(decree) = chosen.find(|it| !salvage.tail.chosen.contains(it)) {
            bail!("--choose: decree {decree} needs no choice; leave it out");
        }
        self.check_losses(&salvage)?;
        self.tell_reach(&salvage);
        Ok(salvage)
    }

    fn open(&self, folders: &[PathBuf]) -> Result<Vec<Source>> {
        let mut sources = Vec::new();
        for folder in folders {
            if folder.join(CONFIG_FILE).exists() {
                print_notice!(
                    "{0} is the directory of a node, so only its snapshot counts. To get its later decrees and votes, run `twostep backup NEW --dir {0}` and restore that.",
                    crate::output::quoted(folder)
                );
            }
            let mut source = check(folder)?;
            if self.snapshot_only {
                source.drop_tail();
            }
            match faults_in_words(&source) {
                faults if faults.is_empty() => describe(&source),
                faults if self.partial => print_notice!("{faults}"),
                faults => {
                    bail!("{faults}\nIf you have no better copy, --partial restores what is intact")
                }
            }
            sources.push(source);
        }
        Ok(sources)
    }

    fn check_losses(&self, salvage: &Salvage) -> Result<()> {
        let (gaps, end) = (salvage.gaps(), salvage.tail.end.decree.0);
        let mut losses = Vec::from_iter(gaps.iter().filter(|_| !self.new_order).map(|gap| {
            let (first, last) = (gap.start, gap.end - 1);
            format!("THE ORDER LACKS DECREES {first} TO {last}. The state includes them.")
        }));
        // Nobody expects a lone backup to have more than its node had learned.
        let is_expected = losses.is_empty() && salvage.sources.len() == 1;
        if end < salvage.tail.known {
            let (first, last) = (end + 1, salvage.tail.known);
            losses.push(format!(
                "DECREES {first} TO {last} ARE LOST, and any later ones: they were decided, but the backups lack some of them."
            ));
            if !salvage.tail.known_from.is_empty() && salvage.sources.len() > 1 {
                let names = names(&salvage.tail.known_from);
                losses.push(format!(
                    "No certificate proves that, only the word of {names}. If you distrust such a backup, leave it out."
                ));
            }
        }
        // Earlier releases restored their backups with gaps, and asked for no flag.
        let is_old = salvage.sources.iter().all(|source| !source.has_manifest);
        ensure!(
            losses.is_empty() || self.partial || is_old || is_expected,
            "{}\nAdd the backup of another node, or restore the rest with --partial",
            losses.join("\n")
        );
        for loss in losses {
            print_notice!("{loss}");
        }
        if salvage.has_lost_record() {
            print_notice!(
                "THE OPTIONS OF THE OLD NODES ARE LOST. Check `state_machine`, `order_bytes` and `order_age_s` in each config.toml before its node starts."
            );
        }
        Ok(())
    }

    fn tell_reach(&self, salvage: &Salvage) {
        let (tail, needed) = (&salvage.tail, salvage.cluster().configuration.f() + 1);
        let (end, witnesses) = (tail.end.decree, tail.witnesses);
        print_notice!("The new cluster has the state after decree {end}.");
        if let voted @ 1.. = tail.voted() {
            print_notice!("Votes have settled {voted} of its decrees.");
        }
        for Unconfirmed {
            decrees,
            backups,
            doubt,
        } in &tail.unconfirmed
        {
            let first = decrees.start;
            let last = decrees.end - 1;
            print_notice!(
                "Decrees {first} to {last} rest on the word of {} alone.",
                names(backups)
            );
            if let Some(doubt) = doubt {
                print_notice!("THEY MAY BE FORGED: in each of them, {doubt}.");
            }
        }
        if witnesses < needed {
            print_notice!(
                "ALL THAT WAS ACKNOWLEDGED AFTER DECREE {end} IS LOST. To lose nothing, a restore needs the votes of {needed} survivors, and these backups have those of {witnesses}."
            );
        } else if self.choose.is_empty() && end.0 >= tail.known {
            print_notice!(
                "These are the backups of {witnesses} nodes. If those were correct, and the old cluster has ordered nothing since, that state includes each acknowledged operation."
            );
        }
        if let untrusted @ 1.. = tail.untrusted {
            print_notice!(
                "Votes for {untrusted} more decrees are left out; --trust-votes takes them."
            );
            if witnesses >= needed {
                print_notice!(
                    "IF A BACKUP IS OLDER THAN THE DISASTER, THOSE MAY HAVE BEEN ACKNOWLEDGED. Restore without it then."
                );
            }
        }
        if !self.choose.is_empty() || self.trust_votes && witnesses < needed {
            print_notice!(
                "The old cluster may have decided otherwise. Compare the last operations of each consumer with the restored order before it continues."
            );
        }
    }

    /// Lets a new cluster begin with the backups. Without a `version` it has that of the old cluster, so
    /// that the same programs can use it.
    pub fn begin(
        &self,
        plan: &mut TestnetPlan,
        salvage: &Salvage,
        version: Option<u32>,
        tentative: TentativeFlag,
    ) -> Heritage {
        let old = salvage.cluster();
        let version = version.unwrap_or(old.configuration.version());
        salvage.begin(plan, self.old_clients(version));
        if !Rule::TentativeByDefault.holds_in(version) && !tentative.is_given() {
            plan.tentative &= old.tentative;
        }
        if let release @ 1.. = old.configuration.release() {
            print_notice!(
                "A restored cluster begins at release 0. Run `twostep cluster set release={release}` before its clients come."
            );
        }
        if !Rule::NamedProducers.holds_in(version)
            && salvage.tail.end.decree > salvage.tail.start.decree
        {
            print_notice!(
                "The nodes execute the decrees after the snapshot, so they need release 0.4.0 or later. For older ones, make the cluster with --snapshot-only."
            );
        }
        if self.new_order {
            return restored_now(Heritage::at_version(version));
        }
        let heritage = salvage.heritage(version);
        if heritage.continues_order() {
            print_notice!(
                "The cluster continues the order of the backup, so its clients and gateways need release 0.3.0 or later. For those of 0.2.0, make it with --new-order."
            );
        } else if salvage.heritage(PROTOCOL_VERSION).continues_order() {
            print_notice!(
                "A cluster of protocol version {version} begins a new order. To continue that of the backup, make the cluster with `twostep restore --upgrade`, which makes all keys on one machine."
            );
        }
        restored_now(heritage)
    }

    /// Older protocol versions must suit the nodes of older releases, which keep no clients.
    fn old_clients(&self, version: u32) -> OldClients {
        if self.new_clients || !Rule::NamedProducers.holds_in(version) {
            print_notice!(
                "The old clients are not admitted. To keep one, run `twostep cluster clients add KEYS` and `twostep join DIR --cluster FILE`. If its keys were ever replaced, it is then a new client, without its producers and consumers."
            );
            return OldClients::Dropped;
        }
        let kept = match self.new_order {
            true => "rights and producers",
            false => "rights, producers, keys and consumers",
        };
        print_notice!(
            "The old clients keep their {kept}. Move each one over with `twostep join DIR --cluster FILE` and the new cluster.toml. With a new client, a producer would append its operations again."
        );
        OldClients::Kept
    }
}

fn dispute_in_words(
    Dispute {
        decree,
        votes,
        backups,
    }: &Dispute,
) -> String {
    let mut text = format!(
        "the votes cannot settle decree {decree}: its leader or a backup lied, and any one of these values may have been acknowledged. Add the backup of another survivor, but none from before the disaster. Or ask your producers and consumers, and choose:"
    );
    for (node, batch) in votes {
        let requests = || batch.bundles().flat_map(|bundle| bundle.requests());
        let (count, time) = (requests().count(), batch.time().0);
        let _ = write!(
            text,
            "\n  --choose {decree}={node}    {count} requests, at {time} ns, in {}",
            backups[node].display()
        );
        for (index, request) in requests().enumerate().take(SHOWN_REQUESTS) {
            let hidden = request.operation.len().saturating_sub(SHOWN_BYTES);
            let shown = request.operation[hidden..].escape_ascii();
            let _ = write!(text, "\n      {decree}.{index} ends with \"{shown}\"");
        }
    }
    text + &format!("\n  --choose {decree}=none    ends the order before this decree")
}
