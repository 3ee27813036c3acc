//! Choices that consecutive seeds draw without replacement.
//!
//! A brief soak has few seeds, and independent draws would leave some choices out by chance. Each
//! deck is shuffled on its own, so the cards of two decks are independent of each other.

use rand::seq::SliceRandom as _;
use testbed::seed::stream;

/// The card of a seed.
pub(super) struct Card<T> {
    pub(super) choice: T,
    /// Counts the cards of this choice over all seeds. It is the seed for a deck that only they
    /// use.
    pub(super) turn: u64,
}

/// Deals from the deck of a name, which has some number of cards for each choice.
///
/// # Panics
/// If it has no cards.
pub(super) fn deal<T: Copy>(name: &str, deck: &[(T, u64)], seed: u64) -> Card<T> {
    let size: u64 = deck.iter().map(|(_, count)| count).sum();
    let round = seed / size;

    let mut cards = Vec::new();
    for &(choice, count) in deck {
        cards.extend(
            (0..count).map(|copy| Card { choice, turn: (round * count).wrapping_add(copy) }),
        );
    }
    cards.shuffle(&mut stream(round, name, 0));
    cards.swap_remove((seed % size) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_has_each_card_once() {
        let cards = (6..9).map(|seed| deal("test", &[('a', 2), ('b', 0), ('c', 1)], seed));
        let mut cards = Vec::from_iter(cards.map(|card| (card.choice, card.turn)));
        cards.sort_unstable();
        assert_eq!(cards, [('a', 4), ('a', 5), ('c', 2)]);
    }
}
