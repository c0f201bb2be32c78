//! Finds DPDK with pkg-config, compiles the shim, generates the bindings and links the shared libraries.
//!
//! This script runs pkg-config directly. The `pkg-config` crate drops `-include rte_config.h` and `-march`, and without
//! those flags the headers do not match the installed DPDK.

/// Without the feature `bindings` there is nothing to build.
#[cfg(not(feature = "bindings"))]
fn main() {
    println!("cargo:rerun-if-changed=build.rs");
}

#[cfg(feature = "bindings")]
fn main() {
    if let Err(why) = with_bindings::build() {
        // Cargo shows the standard error of a failed build script.
        eprintln!("\nerror: {why}\n");
        std::process::exit(1);
    }
}

#[cfg(feature = "bindings")]
mod with_bindings {
    use std::path::PathBuf;
    use std::process::Command;

    /// The advice that is printed when a dependency is missing.
    const REMEDY: &str = "the DPDK back end needs DPDK 22.11 or later with its headers, and libclang:\n\n    \
        apt-get install dpdk libdpdk-dev libclang-dev clang\n\n\
        or build without the feature `dpdk`: the kernel UDP back end needs none of these";

    /// The oldest supported DPDK release.
    const OLDEST: &str = "22.11";

    const FUNCTIONS: &[&str] = &[
        "rte_dev_event_callback_register",
        "rte_dev_probe",
        "rte_dev_remove",
        "rte_eal_cleanup",
        "rte_eal_get_physmem_size",
        "rte_eal_hotplug_add",
        "rte_eal_hotplug_remove",
        "rte_eal_init",
        "rte_eth_allmulticast_enable",
        "rte_eth_allmulticast_get",
        "rte_eth_dev_adjust_nb_rx_tx_desc",
        "rte_eth_dev_callback_register",
        "rte_eth_dev_callback_unregister",
        "rte_eth_dev_close",
        "rte_eth_dev_default_mac_addr_set",
        "rte_eth_dev_get_name_by_port",
        "rte_eth_dev_get_port_by_name",
        "rte_eth_dev_is_valid_port",
        "rte_eth_dev_set_mtu",
        "rte_eth_dev_start",
        "rte_eth_dev_stop",
        "rte_eth_dev_vlan_filter",
        "rte_eth_find_next",
        "rte_eth_find_next_owned_by",
        "rte_eth_from_rings",
        "rte_eth_promiscuous_enable",
        "rte_get_main_lcore",
        "rte_get_next_lcore",
        "rte_lcore_to_socket_id",
        "rte_mempool_avail_count",
        "rte_mempool_free",
        "rte_pktmbuf_copy",
        "rte_pktmbuf_pool_create",
        "rte_ring_create",
        "rte_ring_free",
        "rte_socket_count",
        "rte_strerror",
        "rte_thread_register",
        "rte_thread_unregister",
        "rte_vdev_uninit",
        "rte_version",
        "shim_.*",
    ];

    /// The libraries that the program links. Drivers load their other dependencies themselves.
    const LIBRARIES: &[&str] = &[
        "rte_ethdev",
        "rte_mbuf",
        "rte_mempool",
        "rte_ring",
        "rte_eal",
        "rte_bus_vdev",
        "rte_net_ring",
    ];

    pub(crate) fn build() -> Result<(), String> {
        for file in ["build.rs", "shim.c", "shim.h", "wrapper.h"] {
            println!("cargo:rerun-if-changed={file}");
        }
        println!("cargo:rerun-if-env-changed=PKG_CONFIG_PATH");
        pkg_config(&[&format!("--atleast-version={OLDEST}")])?;
        let flags = pkg_config(&["--cflags"])?;
        let flags: Vec<&str> = flags.split_whitespace().collect();
        compile_shim(&flags)?;
        // The spacing depends on whether rustfmt is installed.
        let has_bonds = generate(&flags)?.replace(' ', "").contains("SHIM_HAS_BONDS:bool=true");
        for word in pkg_config(&["--libs-only-L"])?.split_whitespace() {
            println!("cargo:rustc-link-search=native={}", word.trim_start_matches("-L"));
        }
        println!("cargo:rustc-link-arg=-Wl,--as-needed");
        // DPDK 23.11 moved logging from librte_eal into a library of its own.
        let has_log = pkg_config(&["--atleast-version=23.11"]).is_ok();
        let optional = [has_log.then_some("rte_log"), has_bonds.then_some("rte_net_bond")];
        for library in LIBRARIES.iter().chain(optional.iter().flatten()) {
            println!("cargo:rustc-link-lib=dylib={library}");
        }
        Ok(())
    }

    fn pkg_config(arguments: &[&str]) -> Result<String, String> {
        let output = Command::new("pkg-config").args(arguments).arg("libdpdk").output();
        let output = output.map_err(|why| format!("cannot run pkg-config: {why};\n{REMEDY}"))?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!(
                "pkg-config did not find libdpdk {OLDEST} or later: {}\n{REMEDY}",
                said.trim()
            ));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn compile_shim(flags: &[&str]) -> Result<(), String> {
        let mut compiler = cc::Build::new();
        compiler.file("shim.c").opt_level(2).warnings(true).warnings_into_errors(false);
        for flag in flags {
            compiler.flag(flag);
        }
        compiler.try_compile("dpdk_sys_shim").map_err(|why| format!("shim.c: {why};\n{REMEDY}"))
    }

    /// Writes the bindings, and returns their text.
    fn generate(flags: &[&str]) -> Result<String, String> {
        let mut builder = bindgen::Builder::default()
            .header("wrapper.h")
            .clang_args(flags)
            .allowlist_var("SHIM_.*|rte_eth_fp_ops")
            .allowlist_type("shim_.*|rte_dev_event_type|rte_eth_event_type|rte_eth_fp_ops")
            // Only DPDK and the offsets in wrapper.h access these structures.
            .opaque_type("rte_mbuf|rte_mempool|rte_ring|_IO_FILE")
            .derive_default(true)
            .prepend_enum_name(false)
            .layout_tests(true)
            .generate_comments(false)
            .use_core();
        for function in FUNCTIONS {
            builder = builder.allowlist_function(function);
        }
        // bindgen uses the headers of the `clang` on PATH. They do not parse if bindgen loads the libclang of another
        // LLVM release.
        let bindings =
            builder.clone().generate().or_else(|_| builder.detect_include_paths(false).generate());
        let bindings = bindings.map_err(|why| format!("bindgen: {why};\n{REMEDY}"))?;
        let out =
            PathBuf::from(std::env::var_os("OUT_DIR").ok_or("no OUT_DIR")?).join("bindings.rs");
        // The workspace requires a reason in each lint attribute, and bindgen gives none. ffi.rs has one attribute for
        // the whole module.
        let text = bindings.to_string();
        let kept = text.lines().filter(|line| !line.trim_start().starts_with("#[allow("));
        let text: String = kept.flat_map(|line| [line, "\n"]).collect();
        std::fs::write(&out, &text).map_err(|why| format!("{}: {why}", out.display()))?;
        Ok(text)
    }
}
