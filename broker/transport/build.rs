//! Refuses a vendored OpenSSL without thread support, in which concurrent handshakes corrupt memory.

use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("DEP_OPENSSL_VENDORED").is_none() {
        return;
    }
    let include = env::var_os("DEP_OPENSSL_INCLUDE").expect("openssl-sys names its headers");
    let header = fs::read_to_string(Path::new(&include).join("openssl/configuration.h"))
        .expect("the vendored OpenSSL has a configuration.h");
    if !header.contains("define OPENSSL_THREADS") {
        println!(
            "cargo::error=OpenSSL was compiled without thread support, as happens with \
             +crt-static on glibc. Set OPENSSL_SRC_PERL to the absolute path of Kuorum's \
             deploy/package/configure-openssl.sh, run `cargo clean`, and build again."
        );
    }
}
