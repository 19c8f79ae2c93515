# Adds the C library to the list that cargo-cyclonedx makes from Cargo's metadata. $glibc is such as "glibc 2.36".

($glibc | ltrimstr("glibc ")) as $glibc
| .components = [.components[]?] + [{
    type: "library",
    "bom-ref": "glibc",
    name: "glibc",
    version: $glibc,
    description: "The GNU C Library, linked into the programs for Linux.",
    scope: "required",
    licenses: [{expression: "LGPL-2.1-or-later"}],
    cpe: "cpe:2.3:a:gnu:glibc:\($glibc):*:*:*:*:*:*:*"
  }]
