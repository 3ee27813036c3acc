//! Faults of TCP connections. Unlike those of a link, they spare the other connections between the
//! same machines, and all new ones.

use toml::Spanned;

use super::read::{Field, WrittenFault};
use super::written::Names;
use crate::problem::{Located, contradiction};
use crate::spec::scenario::{Fault, FaultKind, Scenario, Target};

/// What happens to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionFault {
    /// Both ends get a reset, and what is on its way is lost.
    Reset,
    /// Nothing arrives at either end until the fault is over. Nothing is lost.
    Hold,
}

impl ConnectionFault {
    /// Stands in a file for the connection of the fault's point, in place of a target.
    pub(crate) const OF_POINT: &str = "connection";

    pub(super) fn kind(self) -> FaultKind {
        match self {
            Self::Reset => FaultKind::Reset,
            Self::Hold => FaultKind::Hold,
        }
    }

    pub(super) fn read(self, field: Field<'_>, scenario: &Scenario) -> Located<WrittenFault> {
        let names: Spanned<Names> = field.parse()?;
        let is_of_point = names.get_ref().all() == [Self::OF_POINT];
        if is_of_point && Target::parse(scenario.system(), Self::OF_POINT).is_ok() {
            let why = "is both the connection of a point and a name in the system; rename that";
            return Err(contradiction(&names, Self::OF_POINT, why));
        }

        let span = names.span();
        let hosts = (!is_of_point).then(|| names.into_inner());
        Ok(Spanned::new(span, Fault::Connections(hosts, self)))
    }
}
