//! Draws commands from `grammar.txt`, and groups them into pipelines, transactions and scripts.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

#[derive(Clone)]
pub struct Command {
    pub words: Vec<Bytes>,
    /// Whether a script calls it.
    pub scripted: bool,
}

impl Command {
    pub fn new(words: &[&[u8]]) -> Self {
        Self { words: words.iter().map(|word| Bytes::copy_from_slice(word)).collect(), scripted: false }
    }

    pub fn name(&self) -> &str {
        std::str::from_utf8(&self.words[0]).unwrap()
    }

    /// The words to send.
    pub fn request(&self) -> Vec<Bytes> {
        let eval = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(Bytes::from);
        [if self.scripted { &eval[..] } else { &[] }, &self.words].concat()
    }
}

pub struct Generator {
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    pub rng: StdRng,
    /// Whether some commands have thousands of elements.
    pub has_bulk: bool,
    /// The rule of the other commands.
    pub rule: &'static str,
    drawn: u64,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        let mut name = "";
        for line in include_str!("grammar.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.strip_prefix("  ") {
                Some(alternative) => rules.entry(name).or_default().push(alternative),
                None => name = line.strip_suffix(':').unwrap(),
            }
        }
        Self { rules, rng: StdRng::seed_from_u64(seed), has_bulk: false, rule: "$command", drawn: 0 }
    }

    /// Commands to send together.
    pub fn pipeline(&mut self) -> Vec<Command> {
        match self.rng.random_range(0..10) {
            0..=5 => self.commands(1),
            6 | 7 => self.commands(12),
            8 => self.transaction(),
            _ => {
                let mut watched = [vec![self.expand("WATCH $key{1,6}")], self.commands(2)].concat();
                // In Drover, an LTRIM that removes nothing is not a change, and XGROUP is one.
                watched.retain(|command| !["LTRIM", "XGROUP"].contains(&command.name()));
                [watched, self.transaction()].concat()
            }
        }
    }

    fn transaction(&mut self) -> Vec<Command> {
        [vec![self.expand("MULTI")], self.commands(8), vec![self.expand("EXEC|EXEC|EXEC|EXEC|DISCARD")]].concat()
    }

    fn commands(&mut self, most: usize) -> Vec<Command> {
        let mut commands: Vec<_> = (0..self.rng.random_range(1..=most)).map(|_| self.command()).collect();
        // Valkey 9.1 stops reading a long pipeline behind a blocked command. The others are defined only if they return all.
        let unfit = ["BL", "BR", "BZ", "XREAD", "SCAN", "RAND", "SPOP"];
        commands.retain(|command| !(self.has_bulk && unfit.iter().any(|part| command.name().contains(part))));
        commands
    }

    fn command(&mut self) -> Command {
        self.drawn += 1;
        let is_bulk = self.has_bulk && self.rng.random_ratio(1, 4);
        let mut words = self.expand(if is_bulk { "$bulk" } else { self.rule }).words;
        if words[0] == "!" {
            words.remove(0);
        } else if self.rng.random_ratio(1, 8) {
            let at = self.rng.random_range(1..=words.len());
            let junk = self.expand("$junk").words.remove(0);
            match words.get_mut(at) {
                None => words.push(junk),
                Some(word) if at > 1 && self.rng.random_ratio(3, 4) => *word = junk,
                Some(_) => words.truncate(at),
            }
        }
        Command { words, scripted: self.rng.random_ratio(1, 12) }
    }

    fn expand(&mut self, line: &str) -> Command {
        let mut words = Vec::new();
        for token in line.split(' ') {
            let (choices, times) = match token.strip_suffix('}').and_then(|token| token.split_once('{')) {
                Some((choices, times)) => (choices, times.split_once(',').unwrap()),
                None => token.strip_suffix('?').map_or((token, ("1", "1")), |choices| (choices, ("0", "1"))),
            };
            let choices: Vec<&str> = choices.split('|').collect();
            for _ in 0..self.rng.random_range::<u32, _>(times.0.parse().unwrap()..=times.1.parse().unwrap()) {
                let choice = choices.choose(&mut self.rng).unwrap();
                match choice.strip_prefix('$').map(|rule| *self.rules[rule].choose(&mut self.rng).unwrap()) {
                    Some(alternative) => words.extend(self.expand(alternative).words),
                    None => words.push(self.literal(choice)),
                }
            }
        }
        Command { words, scripted: false }
    }

    fn literal(&mut self, text: &str) -> Bytes {
        let parts = text.chars().map(|symbol| match symbol {
            '#' => self.rng.random_range(0..60).to_string(),
            ';' => self.rng.random_range(0..5_000).to_string(),
            '<' => "k".repeat([3950, 3951, 4095, 65_536][self.rng.random_range(0..4)]),
            '@' => self.drawn.to_string(),
            '%' => self.drawn.saturating_sub(self.rng.random_range(0..300)).to_string(),
            '~' => padding(),
            '&' => "_".repeat([4074, 4082, 4083, 4084, 4085, 4211, 4212, 5000][self.rng.random_range(0..8)]),
            '"' => String::new(),
            _ => symbol.to_string(),
        });
        drover_types::unescape(&parts.collect::<String>()).unwrap().into()
    }
}

/// What `~` stands for.
pub fn padding() -> String {
    "_".repeat(80)
}
