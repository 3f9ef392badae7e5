//! The committed code and descriptors equal what the schema gives. Run with `UPDATE_GENERATED=1`
//! after changing the schema.

use std::{env, fs, path::Path};

use prost::Message;
use prost_build::{Config, Module};

#[test]
fn committed_files_match_the_schema() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let compile = |file| protox::compile([file], [root.join("proto")]).expect("a valid schema");
    let module = Module::from_protobuf_package_name("skiff.etcd");
    let files = compile("stored.proto").file.into_iter().map(|file| (module.clone(), file));
    let code = Config::new().bytes(["."]).generate(files.collect()).expect("generated code");
    let code: String = code.into_values().collect();
    let mut descriptors = compile("api.proto");
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    for (name, expected) in [
        ("src/proto/generated.rs", code.into_bytes()),
        ("src/proto/descriptors.bin", descriptors.encode_to_vec()),
    ] {
        if env::var_os("UPDATE_GENERATED").is_some() {
            fs::write(root.join(name), &expected).unwrap();
        }
        let is_current = fs::read(root.join(name)).unwrap() == expected;
        assert!(is_current, "{name} is outdated: run with UPDATE_GENERATED=1");
    }
}
