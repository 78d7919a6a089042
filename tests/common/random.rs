//! Random choices that [`fastrand`] has no short form for. Tests use fixed seeds.

pub use fastrand::Rng;

pub trait Choose {
    /// True with this probability in percent.
    fn percent(&mut self, chance: u8) -> bool;

    /// Panics if there is nothing to choose from.
    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T;

    /// This many different elements, in random order.
    fn sample<T: Copy>(&mut self, all: &[T], count: usize) -> Vec<T>;
}

impl Choose for Rng {
    fn percent(&mut self, chance: u8) -> bool {
        self.u8(..100) < chance
    }

    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.usize(..all.len())]
    }

    fn sample<T: Copy>(&mut self, all: &[T], count: usize) -> Vec<T> {
        let mut chosen = all.to_vec();
        self.shuffle(&mut chosen);
        chosen.truncate(count);
        chosen
    }
}

pub fn bytes(rng: &mut Rng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rng.fill(&mut bytes);
    bytes
}
