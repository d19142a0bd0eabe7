//! Tests an operation-based register: cargo build && crdt-test -- target/debug/adapter
use serde_json::{Value, json};
use std::collections::HashMap;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The time, writer and value of the write with the greatest stamp.
#[derive(Default)]
struct Register((u64, String, Option<String>));

impl Register {
    fn apply(&mut self, message: &Value) -> serde_json::Result<()> {
        let write = serde_json::from_value(message.clone())?;
        if write > self.0 {
            self.0 = write;
        }
        Ok(())
    }
}

fn handle(registers: &mut HashMap<u64, Register>, request: &Value) -> serde_json::Result<Value> {
    let id = request["id"].as_u64().unwrap_or_default();
    let mut messages = Vec::new();
    match request["command"].as_str() {
        Some("describe") => {
            return Ok(json!({
                "protocol": 1, "name": "LWW register", "operations": {"set": ["letter"]},
                "commands": ["receive"], "delivery": "any", "duplicates": true,
                "meaning": "last_set",
            }));
        }
        Some("free") => {
            registers.remove(&id);
            return Ok(json!({}));
        }
        _ => {}
    }
    let register = registers.entry(id).or_default(); // This is all that "new" needs.
    if request["command"] == "do" {
        let message = json!([request["time"], request["replica"], request["arguments"][0]]);
        register.apply(&message)?;
        messages.push(message);
    } else if request["command"] == "receive" {
        register.apply(&request["message"])?;
    }
    let (_, _, value) = &register.0;
    Ok(json!({"view": value, "messages": messages}))
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut registers = HashMap::new();
    for line in std::io::stdin().lines() {
        let request: Value = serde_json::from_str(&line?)?;
        // The kit can shrink the history of an error, but not that of a crash.
        let mut reply = match catch_unwind(AssertUnwindSafe(|| handle(&mut registers, &request))) {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => json!({"error": error.to_string()}),
            Err(panic) => {
                let formatted = panic.downcast_ref::<String>().map(String::as_str);
                let cause = formatted.or(panic.downcast_ref::<&str>().copied());
                json!({"error": cause.unwrap_or("a panic")})
            }
        };
        reply["seq"] = request["seq"].clone();
        println!("{reply}");
    }
    Ok(())
}
