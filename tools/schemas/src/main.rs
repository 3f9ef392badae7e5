//! Generates the committed code and descriptors from the protobuf schemas. With `--check`, only
//! fails if one of them is outdated.

use std::{env, fs, path::Path};

use anyhow::{Context, Result, bail, ensure};
use prost::Message;
use prost_build::{Config, Module};

fn main() -> Result<()> {
    let is_check = match &env::args_os().skip(1).collect::<Vec<_>>()[..] {
        [] => false,
        [flag] if flag == "--check" => true,
        _ => bail!("usage: cargo run -p skiff-schemas -F compiler [-- --check]"),
    };
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let wire = crates.join("skiff-transport/proto");
    let etcd = crates.join("skiff-etcd/proto");
    for (name, expected) in [
        ("skiff-transport/src/wire/generated.rs", code(&wire, "skiff.proto", "skiff.wire")?),
        ("skiff-etcd/src/proto/generated.rs", code(&etcd, "stored.proto", "skiff.etcd")?),
        ("skiff-etcd/src/proto/descriptors.bin", descriptors(&etcd, "api.proto")?),
    ] {
        let path = crates.join(name);
        if !fs::read(&path).is_ok_and(|committed| committed == expected) {
            ensure!(
                !is_check,
                "crates/{name} is outdated; run `cargo run -p skiff-schemas -F compiler`"
            );
            fs::write(&path, expected).with_context(|| format!("cannot write crates/{name}"))?;
        }
    }
    Ok(())
}

fn code(directory: &Path, schema: &str, package: &str) -> Result<Vec<u8>> {
    let module = Module::from_protobuf_package_name(package);
    let files = protox::compile([schema], [directory])?.file;
    let files = files.into_iter().map(|file| (module.clone(), file)).collect();
    let modules = Config::new().bytes(["."]).generate(files)?;
    Ok(modules.into_values().collect::<String>().into_bytes())
}

fn descriptors(directory: &Path, schema: &str) -> Result<Vec<u8>> {
    let mut set = protox::compile([schema], [directory])?;
    set.file.iter_mut().for_each(|file| file.source_code_info = None);
    Ok(set.encode_to_vec())
}
