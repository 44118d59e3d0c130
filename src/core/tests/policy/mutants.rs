//! The check must fail without any one condition of the policy.

use std::{fs, path::Path, process::Command, sync::Mutex};

use quote::ToTokens;
use syn::{
    Arm, BinOp, Expr, parse_quote,
    visit_mut::{self, VisitMut},
};

use crate::sim::run;

/// Makes the environment variable `WITHOUT` remove the condition of that number.
#[derive(Default)]
struct Conditions(Vec<String>);

impl Conditions {
    fn switch(&mut self, condition: &mut Expr, neutral: bool, text: &str) {
        let n = self.0.len();
        self.0.push(format!("{neutral} for {text}"));
        *condition = parse_quote!((if *crate::WITHOUT == #n { #neutral } else { #condition }));
    }

    fn visit_condition(&mut self, condition: &mut Expr, neutral: &[bool]) {
        let text = condition.to_token_stream().to_string();
        self.visit_expr_mut(condition);
        neutral.iter().for_each(|neutral| self.switch(condition, *neutral, &text));
    }
}

impl VisitMut for Conditions {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        match expr {
            Expr::Binary(both) if matches!(both.op, BinOp::And(_) | BinOp::Or(_)) => {
                for side in [&mut both.left, &mut both.right] {
                    match &**side {
                        Expr::Binary(chain) if chain.op == both.op => self.visit_expr_mut(side),
                        _ => self.visit_condition(side, &[matches!(both.op, BinOp::And(_))]),
                    }
                }
            }
            Expr::If(choice) => {
                self.visit_condition(&mut choice.cond, &[true, false]);
                self.visit_block_mut(&mut choice.then_branch);
                choice.else_branch.iter_mut().for_each(|(_, other)| self.visit_expr_mut(other));
            }
            _ => visit_mut::visit_expr_mut(self, expr),
        }
    }

    fn visit_arm_mut(&mut self, arm: &mut Arm) {
        arm.guard.iter_mut().for_each(|(_, guard)| self.visit_condition(guard, &[true, false]));
        self.visit_expr_mut(&mut arm.body);
    }
}

#[test]
#[ignore = "takes minutes"]
fn the_check_fails_without_any_one_condition() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut policy =
        syn::parse_file(&fs::read_to_string(core.join("topics/rollout/policy.rs")).unwrap()).unwrap();
    let mut conditions = Conditions::default();
    conditions.visit_file_mut(&mut policy);
    let path = |file: &str| core.join("tests/policy").join(file).display().to_string();
    let (search, world) = (path("search.rs"), path("world.rs"));
    let source: syn::File = parse_quote! {
        extern crate self as etcd_operator_core;
        mod topics { pub mod rollout { pub mod policy { #policy } } }
        #[path = #search] mod search;
        #[path = #world] mod world;
        static WITHOUT: std::sync::LazyLock<usize> =
            std::sync::LazyLock::new(|| std::env::var("WITHOUT").unwrap().parse().unwrap());
        fn main() { search::check(3, &search::LONGEST) }
    };
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("policy_mutants");
    fs::write(program.with_extension("rs"), source.to_token_stream().to_string()).unwrap();
    let mut rustc = Command::new("rustc");
    rustc
        .args(["-O", "--edition=2024", "--cap-lints=allow", "-o"])
        .arg(&program)
        .arg(program.with_extension("rs"));
    assert!(rustc.status().unwrap().success());

    let passes =
        |n: u64| Command::new(&program).env("WITHOUT", n.to_string()).output().unwrap().status.success();
    let count = u64::try_from(conditions.0.len()).unwrap();
    assert!(passes(count), "the check fails with all conditions");
    let survivors = Mutex::new(Vec::new());
    run::find(0..count, |n| {
        if passes(n) {
            survivors.lock().unwrap().push(&conditions.0[usize::try_from(n).unwrap()]);
        }
        None::<()>
    });
    let survivors = survivors.into_inner().unwrap();
    assert!(survivors.is_empty(), "of {count} mutants, these pass the check: {survivors:#?}");
    println!("the check fails with each of {count} mutants");
}
