//! The entries of the table of calls, and the seccomp filter that follows from them.

use nix::errno::Errno;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch,
};

use crate::abi::Argument;
use crate::call::{Call, Handled};

/// What happens at a system call.
pub(super) enum Rule {
    /// The thread stops, and a handler decides.
    Emulate(Emulation),
    /// The same on a machine with an image. Elsewhere the call passes.
    EmulateInImage(Emulation),
    /// The kernel performs the call, without a stop.
    Pass,
    /// The call is refused with an error that programs expect and handle.
    Fail(Errno),
    /// The call fails, which programs do not expect. The text names it in a message.
    Unmodelled(&'static str),
}

pub(super) struct Emulation {
    handler: Box<dyn Fn(&mut Call) -> Handled + Send + Sync>,
    describe: fn([u64; 6]) -> String,
    conditions: Vec<Condition>,
}

/// A condition on the lower half of an argument. Arguments are numbered from 0.
pub(super) enum Condition {
    IsOneOf { argument: u8, values: &'static [i32] },
    HasAnyOf { argument: u8, bits: i32 },
}

/// A function that takes a [`Call`] and the typed arguments `A`.
pub(super) trait Handler<A>: Send + Sync + 'static {
    fn run(&self, call: &mut Call) -> Handled;

    /// The arguments, for the log.
    fn describe(registers: [u64; 6]) -> String;
}

macro_rules! handler_with {
    ($($type:ident $index:literal),*) => {
        impl<H, $($type: Argument),*> Handler<($($type,)*)> for H
        where
            H: Fn(&mut Call, $($type),*) -> Handled + Send + Sync + 'static,
        {
            fn run(&self, call: &mut Call) -> Handled {
                let _registers = call.attempt.arguments();
                self(call, $($type::from_register(_registers[$index])),*)
            }

            fn describe(_registers: [u64; 6]) -> String {
                let all: &[String] = &[$($type::from_register(_registers[$index]).to_string()),*];
                all.join(", ")
            }
        }
    };
}

handler_with!();
handler_with!(A 0);
handler_with!(A 0, B 1);
handler_with!(A 0, B 1, C 2);
handler_with!(A 0, B 1, C 2, D 3);
handler_with!(A 0, B 1, C 2, D 3, E 4);
handler_with!(A 0, B 1, C 2, D 3, E 4, F 5);

pub(super) fn emulate<A, H: Handler<A>>(handler: H) -> Rule {
    emulate_if(handler, [])
}

/// Emulates a call if any of the conditions holds. Otherwise it passes, which saves a stop.
pub(super) fn emulate_if<A, H: Handler<A>>(
    handler: H,
    conditions: impl Into<Vec<Condition>>,
) -> Rule {
    Rule::Emulate(Emulation::new(handler, conditions.into()))
}

pub(super) fn emulate_in_image<A, H: Handler<A>>(handler: H) -> Rule {
    Rule::EmulateInImage(Emulation::new(handler, Vec::new()))
}

impl Emulation {
    fn new<A, H: Handler<A>>(handler: H, conditions: Vec<Condition>) -> Self {
        Self { handler: Box::new(move |call| handler.run(call)), describe: H::describe, conditions }
    }

    pub(super) fn run(&self, call: &mut Call) -> Handled {
        (self.handler)(call)
    }
}

impl Rule {
    /// The arguments of a call, as far as their types are known.
    pub(super) fn describe(&self, registers: [u64; 6]) -> String {
        match self {
            Self::Emulate(emulation) | Self::EmulateInImage(emulation) => {
                (emulation.describe)(registers)
            }
            _ => "…".to_owned(),
        }
    }

    /// When the call passes without a stop. An empty list means always.
    fn passes(&self) -> Option<Vec<SeccompRule>> {
        match self {
            Self::Pass | Self::EmulateInImage(_) => Some(Vec::new()),
            Self::Emulate(Emulation { conditions, .. }) if !conditions.is_empty() => {
                let none_holds = conditions.iter().flat_map(Condition::negated).collect();
                Some(vec![SeccompRule::new(none_holds).expect("there is a condition")])
            }
            _ => None,
        }
    }
}

impl Condition {
    fn negated(&self) -> Vec<SeccompCondition> {
        let compare = |argument, operator, value: i32| {
            let value = value.cast_unsigned().into();
            SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value)
                .expect("a call has this argument")
        };
        match *self {
            Self::IsOneOf { argument, values } => {
                values.iter().map(|value| compare(argument, SeccompCmpOp::Ne, *value)).collect()
            }
            Self::HasAnyOf { argument, bits } => {
                vec![compare(argument, SeccompCmpOp::MaskedEq(bits.cast_unsigned().into()), 0)]
            }
        }
    }
}

/// The filter for the rules of all calls, in the order of their numbers. It lists what passes, so
/// an unknown call stops. So do the calls for whose numbers `must_stop` holds.
pub(super) fn filter(rules: &[Rule], must_stop: impl Fn(usize) -> bool) -> BpfProgram {
    let passed = (0..).zip(rules).filter_map(|(number, rule)| Some((number, rule.passes()?)));
    let filter = SeccompFilter::new(
        passed.filter(|(number, _)| !must_stop(*number as usize)).collect(),
        SeccompAction::Trace(0),
        SeccompAction::Allow,
        TargetArch::x86_64,
    );
    filter.and_then(BpfProgram::try_from).expect("the filter is valid")
}
