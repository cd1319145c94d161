//! The files and volumes that the user has mounted into a container.

use std::path::{Path, PathBuf};

/// Docker and Podman create the first two paths. Our images have the third, under any engine.
const CONTAINER_MARKERS: [&str; 3] = ["/.dockerenv", "/run/.containerenv", "/bitnami"];
const SYSTEM_PATHS: [&str; 5] = ["/proc", "/sys", "/dev", "/run", "/etc"];

/// The file system of a container.
#[derive(Debug)]
pub(super) struct Container {
    root: PathBuf,
    pub mounts: Vec<Mount>,
}

#[derive(Debug)]
pub(super) struct Mount {
    pub point: PathBuf,
    pub is_writable: bool,
    /// Whether a container that replaces this one can be expected to get the same files.
    pub is_durable: bool,
}

impl Container {
    /// Returns `None` on an ordinary machine, where `/data` and `/tmp` belong to other programs.
    pub fn find(root: &Path) -> Option<Self> {
        let mut container = Self {
            root: root.to_owned(),
            mounts: Vec::new(),
        };
        CONTAINER_MARKERS
            .iter()
            .find(|marker| container.path(marker).exists())?;
        let table = std::fs::read(container.path("/proc/self/mountinfo")).unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        container.mounts = table
            .lines()
            .filter_map(|line| container.parse(line))
            .collect();
        Some(container)
    }

    /// Returns where this process finds an absolute path of the container.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Returns the mount that holds `path`, or `None` for the container's own layer.
    pub fn mount_of(&self, path: &Path) -> Option<&Mount> {
        let above = self.mounts.iter().filter(|it| path.starts_with(&it.point));
        above.max_by_key(|it| it.point.as_os_str().len())
    }

    pub fn is_system_path(&self, path: &Path) -> bool {
        SYSTEM_PATHS
            .iter()
            .any(|it| path.starts_with(self.path(it)))
    }

    /// Parses a line of `mountinfo`, which proc(5) describes.
    fn parse(&self, line: &str) -> Option<Mount> {
        let (fields, file_system) = line.split_once(" - ")?;
        let mut fields = fields.split(' ').skip(3);
        let (source, point, options) = (fields.next()?, fields.next()?, fields.next()?);
        // Engines name an anonymous volume, such as the image's `VOLUME`, with 64 hex digits.
        let is_anonymous = source.split("/volumes/").skip(1).any(|rest| {
            let name = rest.split('/').next().unwrap_or_default();
            name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
        });
        let is_temporary = source.contains("kubernetes.io~empty-dir")
            || source == "/" && file_system.starts_with("tmpfs ");
        (point != "/").then(|| Mount {
            point: self.path(&point.replace(r"\040", " ")),
            is_writable: options.starts_with("rw"),
            is_durable: !is_anonymous && !is_temporary,
        })
    }
}
