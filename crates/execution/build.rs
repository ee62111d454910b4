//! Compiles the stored form of the state from `proto/`, without protoc. The public API's
//! messages come from the descriptor set that `temporalio-protos` publishes.

use std::path::PathBuf;
use std::{env, fs};

use footprint::generate::{self, Hints};
use prost_reflect::DescriptorPool;
use protox::Compiler;
use protox::file::{ChainFileResolver, DescriptorSetFileResolver, GoogleFileResolver, IncludeFileResolver};

const PACKAGE: &str = "perpetuo.execution.v1";
const BOXED: [&str; 6] = [
    // An event takes 2 KB however little it says, and a run is made and copied without one.
    "perpetuo.execution.v1.Run.start_event",
    // Hardly ever there, in what is copied with each step.
    "perpetuo.execution.v1.Core.pause",
    "perpetuo.execution.v1.Core.versioning_override",
    "perpetuo.execution.v1.Activity.pause",
    "perpetuo.execution.v1.Activity.last_failure",
    "perpetuo.execution.v1.Activity.options",
];

#[expect(clippy::disallowed_methods, reason = "a build script is told its inputs by the environment")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../proto/perpetuo/execution");
    let descriptors = env::var("DEP_TEMPORALIO_PROTOS_DESCRIPTOR_PATH")?;
    // The text scenarios print messages by their descriptors.
    println!("cargo:rustc-env=TEMPORAL_DESCRIPTORS={descriptors}");
    let descriptors = fs::read(descriptors)?;
    let mut resolver = ChainFileResolver::new();
    resolver.add(IncludeFileResolver::new(PathBuf::from("../../proto")));
    resolver.add(DescriptorSetFileResolver::new(prost::Message::decode(descriptors.as_slice())?));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    compiler.open_files(["state", "schedule", "batch"].map(|file| format!("perpetuo/execution/v1/{file}.proto")))?;
    let mut config = prost_build::Config::new();
    for field in BOXED {
        config.boxed(format!(".{field}"));
    }
    config
        .compile_well_known_types()
        .extern_path(".temporal.api", "::temporalio_protos::temporal::api")
        .extern_path(".google.protobuf", "::prost_types")
        .compile_fds(compiler.file_descriptor_set())?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("shapes.rs"), shapes(&compiler.descriptor_pool()))?;
    Ok(())
}

/// `Shaped` for all of our messages, and for the request of an update, which is kept in none.
fn shapes(pool: &DescriptorPool) -> String {
    let hints = Hints { boxed: &BOXED, module: Some((PACKAGE, "crate.stored")), ..Hints::default() };
    let update = pool.get_message_by_name("temporal.api.update.v1.Request").expect("a message");
    let messages: Vec<_> =
        pool.all_messages().filter(|message| message.package_name() == PACKAGE).chain([update]).collect();
    let places = messages.iter().enumerate().map(|(place, message)| {
        format!("impl Shaped for {} {{ const PLACE: usize = {place}; }}\n", generate::type_of(message, &hints))
    });
    places.collect::<String>() + &generate::shapes(messages, &hints)
}
