//! The threads on which runs go on side by side.

use std::collections::BTreeMap;
use std::thread;

use parking_lot::Mutex;
use testbed::run::backend::Backend;

/// Number of cores.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// The number of runs at the same time. In real time they would disturb each other, so the default
/// is one.
pub fn jobs(backend: &dyn Backend, requested: Option<u16>) -> usize {
    match requested {
        Some(jobs) => jobs.into(),
        None if backend.is_real_time() => 1,
        None => cores(),
    }
}

/// Works on up to `jobs` items at the same time, and takes no further one after an error. Returns
/// the errors in the order in which they have occurred.
pub(crate) fn for_each<T, E: Send>(
    jobs: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<(), E> + Sync,
) -> Vec<E> {
    let (_, items_max) = items.size_hint();
    let items = Mutex::new(items);
    let errors = Mutex::new(Vec::new());
    let next = || {
        let mut items = items.lock();
        let has_failed = !errors.lock().is_empty();
        if has_failed { None } else { items.next() }
    };

    thread::scope(|scope| {
        for _ in 0..jobs.max(1).min(items_max.unwrap_or(usize::MAX)) {
            scope.spawn(|| {
                while let Some(item) = next() {
                    if let Err(error) = work(item) {
                        errors.lock().push(error);
                    }
                }
            });
        }
    });
    errors.into_inner()
}

/// Works on up to `jobs` items at the same time. Returns their results in the order of the items,
/// up to the first for which `is_last` holds, so the speed of the threads has no effect.
pub fn map_until<T, R: Send>(
    jobs: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> R + Sync,
    is_last: impl Fn(&R) -> bool + Sync,
) -> Vec<R> {
    let results = Mutex::new(BTreeMap::new());
    let ends = for_each(jobs, items.enumerate(), |(index, item)| {
        let result = work(item);
        let goes_on = if is_last(&result) { Err(index + 1) } else { Ok(()) };
        results.lock().insert(index, result);
        goes_on
    });

    let count = ends.into_iter().min().unwrap_or(usize::MAX);
    results.into_inner().into_values().take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_do_not_depend_on_the_number_of_jobs() {
        for jobs in [0, 1, 8] {
            let squares = map_until(jobs, 1_u64.., |number| number * number, |square| *square > 10);
            assert_eq!(squares, [1, 4, 9, 16]);
        }
    }
}
