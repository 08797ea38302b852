fn main() -> Result<(), gristmill_build::Error> {
    gristmill_build::compile(&["account.proto"])
}
