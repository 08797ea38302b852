# shellcheck shell=bash
# The released versions, for the scripts that build them. Needs common.sh.

# shellcheck disable=SC2034 # used by those scripts
last_release=0.1.5

# extract_release VERSION FOLDER: replaces the folder with the source code of that version.
extract_release() {
    local commit unique
    case $1 in
        0.1.0) commit=aad65ca986b0cff19f744f0c8edcb498b0741aa3 ;;
        0.1.1) commit=811b07c30cd86b251049ea35fc5d2fa495e8f3bd ;;
        0.1.2) commit=1e11bd3e0f0bc4f992c8e1ceaf71d662117896b2 ;;
        0.1.3) commit=242580726ac4f0db0b9bed9c3e6923a45ba4dbb3 ;;
        0.1.4) commit=ed5f8805504a231db8c5a9192d8d42a79f3164a2 ;;
        0.1.5) commit=6f3009b321d492323ab2ef232c413ca60949a22c ;;
        *) fail "$1 is not a released version: choose one from 0.1.0 to $last_release" ;;
    esac
    git cat-file -e "$commit^{commit}" 2>/dev/null ||
        fail "the commit $commit is not in this clone: run git fetch --unshallow"
    rm -rf "$2"
    mkdir -p "$2"
    git archive "$commit" | tar -x -C "$2"
    # The release shares a target directory with the working tree, where cargo would mix up crates of the same name and
    # version. Build metadata makes its version unique, and does not affect version requirements.
    unique="s/^\(version = \"[0-9.]*\)\"$/\1+${commit:0:7}\"/"
    sed -i "$unique" "$2/Cargo.toml"
    sed -i "/^name = \"gristmill/{n;$unique}" "$2/Cargo.lock"
}
