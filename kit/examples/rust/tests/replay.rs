use std::process::Command;

/// The argument of --replay, from the report of a register that kept whichever write arrived last.
const CONCURRENT_WRITES: &str = r#"{"replicas":2,"events":[["Do",0,"set",["a"],1],["Do",1,"set",["b"],1],["Receive",0,1],["Receive",1,0]]}"#;

#[test]
fn concurrent_writes_converge() {
    let status = Command::new("crdt-test")
        .args(["--replay", CONCURRENT_WRITES, "--"])
        .arg(env!("CARGO_BIN_EXE_adapter"))
        .status()
        .expect("crdt-test must be on the PATH");
    assert!(status.success(), "crdt-test failed with {status}");
}
