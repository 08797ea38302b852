use std::ffi::OsString;
use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use gristmill_support::compiler;
use gristmill_support::folder::Folder;
use object::{Object as _, ObjectSection as _, SectionKind};

const DEPENDENCIES: &[&str] = &[
    "axum",
    "futures_util",
    "gristmill",
    "gristmill_http",
    "gristmill_testkit",
    "prost",
    "ractor",
    "schemars",
    "serde",
    "thiserror",
];

/// The unit of the times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

static LIBRARIES: LazyLock<Vec<OsString>> = LazyLock::new(|| compiler::arguments(DEPENDENCIES));

/// How a probe is compiled.
#[derive(Debug, Clone, Copy)]
pub enum Build {
    /// As in the profile `dev`. The probe reuses the generic and async code that an unoptimized library has compiled.
    Unoptimized,
    /// As in the profile `release`. The probe compiles such code again.
    Optimized,
}

/// What it costs to compile some code.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// The size of its machine code.
    pub bytes: u64,
    /// The compiler's user and system time, on Linux. It includes other child processes that end meanwhile.
    pub cpu_time: Option<Duration>,
}

/// Compiles the source of a library crate.
pub(crate) fn compile(source: &str, cfg: Option<&str>, build: Build) -> Cost {
    let folder = Folder::new("probe");
    fs::write(folder.0.join("probe.rs"), source).unwrap();

    let before = cpu_time_of_children();
    let output = compiler::command("rustc")
        .args(["probe.rs", "--edition=2024", "--crate-type=lib", "--emit=obj=probe.o", "-Ccodegen-units=1"])
        .arg(match build {
            Build::Unoptimized => "-Copt-level=0",
            Build::Optimized => "-Copt-level=3",
        })
        .args(cfg.map(|name| format!("--cfg={name}")))
        .args(&*LIBRARIES)
        .current_dir(&folder.0)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    Cost {
        bytes: text_size(&fs::read(folder.0.join("probe.o")).unwrap()),
        cpu_time: cpu_time_of_children().zip(before).map(|(after, before)| after - before),
    }
}

fn text_size(object: &[u8]) -> u64 {
    let object = object::File::parse(object).unwrap();
    let text = object.sections().filter(|section| section.kind() == SectionKind::Text);
    let bytes = text.map(|section| section.size()).sum();
    assert!(bytes > 0, "the probe has no code");
    bytes
}

/// The sum of the fields `cutime` and `cstime`: see proc_pid_stat(5).
fn cpu_time_of_children() -> Option<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    after_name.split(' ').skip(13).take(2).map(|ticks| Some(CLOCK_TICK * ticks.parse().ok()?)).sum()
}
