# Collects the manual of a package. Sourced by scripts/package.
# shellcheck shell=bash

# Copies the pages, and the files that they link to, under their paths in the checkout, so that every link works offline.
# Runs in the root of the checkout.
#   write_manual DIRECTORY
write_manual() {
    local target="$1" pages=(README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs) page link path
    cp -R "${pages[@]}" "$target"
    # A link with a colon is a URL.
    grep -rHoP --include='*.md' '\]\(\K[^):#]+(?=[)#])' "${pages[@]}" | while IFS=: read -r page link; do
        link="$(dirname "$page")/$link"
        [[ ! -f "$target/$link" ]] || continue
        path="$(realpath -es --relative-to=. "$link")"
        cp -R --parents "$path" "$target"
    done
}
