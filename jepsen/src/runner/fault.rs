//! Names of the faults on the command line.

use std::fmt;
use std::str::FromStr;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    Pause,
    Partition,
    Clock,
    DiskFull,
    DiskSlow,
    OldDisk,
    Zone,
    Move,
}

impl Fault {
    const ALL: [Self; 9] = [
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::Clock,
        Self::DiskFull,
        Self::DiskSlow,
        Self::OldDisk,
        Self::Zone,
        Self::Move,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::Clock => "clock",
            Self::DiskFull => "disk-full",
            Self::DiskSlow => "disk-slow",
            Self::OldDisk => "old-disk",
            Self::Zone => "zone",
            Self::Move => "move",
        }
    }
}

/// Why a fault cannot be injected in this run.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsupported {
    #[error("requires Linux namespaces")]
    NoNamespaces,
    #[error("requires at least {0} nodes")]
    TooFewNodes(usize),
    #[error("requires at least {0} storage nodes")]
    TooFewStorageNodes(usize),
    #[error("requires `tc` and a kernel with netem or tbf")]
    NoTrafficControl,
    #[error("requires libfaketime (Debian package `faketime`)")]
    NoFaketime,
    #[error("libfaketime has no effect, because the server does not read the clock through libc")]
    ClockBypassesLibc,
    #[error("cannot mount a separate file system: {0}")]
    Mount(std::io::Error),
}

/// A name that `--faults` does not accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown fault `{0}`; expected `all`, `none`, or a comma-separated subset of {all}", all = Faults(Fault::ALL.to_vec()))]
pub(super) struct UnknownFault(String);

/// The faults of a run, each once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Faults(pub(super) Vec<Fault>);

impl FromStr for Faults {
    type Err = UnknownFault;

    fn from_str(text: &str) -> Result<Self, UnknownFault> {
        let mut faults = match text {
            "all" => Fault::ALL.to_vec(),
            "none" => Vec::new(),
            _ => text.split(',').map(named).collect::<Result<_, _>>()?,
        };
        faults.sort();
        faults.dedup();
        Ok(Self(faults))
    }
}

fn named(name: &str) -> Result<Fault, UnknownFault> {
    let found = Fault::ALL.into_iter().find(|fault| fault.name() == name);
    found.ok_or_else(|| UnknownFault(name.to_owned()))
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map(|fault| fault.name()).collect();
        match names[..] {
            [] => f.write_str("none"),
            _ => f.write_str(&names.join(",")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_read_as_they_are_written() {
        for text in ["all", "none", "kill", "old-disk,kill,kill"] {
            let faults: Faults = text.parse().unwrap();
            assert_eq!(faults.to_string().parse(), Ok(faults), "{text}");
        }
        let error = "kill,fire".parse::<Faults>().unwrap_err().to_string();
        assert!(error.contains("`fire`") && error.contains("disk-slow"), "{error}");
        assert!("".parse::<Faults>().is_err());
    }
}
