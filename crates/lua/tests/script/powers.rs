//! Powers and logarithms at the feature levels that round them differently. `ringfort-math` tests the last bits.

use ringfort_lua::{Engine, Pool, Sha};
use ringfort_resp::Rules;

use crate::{INPUT, LIMITS, finish, map::Map, text};

#[test]
fn each_level_has_its_rounding_whichever_engine_compiled_the_script() {
    let conditions = [
        "10^-5 == 1e-5",
        "(function(x) return x^-5 end)(10) == 1e-5",
        "('10')^'-5' == 1e-5",
        "math.pow(10, -5) == 1e-5",
        "loadstring('return 10^-5')() == 1e-5",
        "math.exp(1) == 2.718281828459045",
        "math.log(3) == 1.0986122886681098",
    ];
    let levels = [9, 10];
    for (condition, compiler) in conditions.into_iter().flat_map(|it| levels.map(|level| (it, level))) {
        let (mut pool, source) = (Pool::default(), format!("return {condition}"));
        pool.give_back(Box::new(Engine::new(Rules::at(compiler))));
        let script = pool.script(&Sha::of(source.as_bytes()), source.as_bytes()).unwrap();
        let replies = levels.map(|level| {
            let mut engine = Engine::new(Rules::at(level));
            engine.start(&script, &INPUT, LIMITS);
            text(&finish(&mut engine, &mut Map::default()))
        });
        assert_eq!(replies, ["$-1\r\n", ":1\r\n"], "{condition}");
    }
}
