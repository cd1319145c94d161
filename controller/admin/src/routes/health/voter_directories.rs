//! Health checks for the controllers' metadata directories.

use kuorum_metadata::health::HealthCode;

use super::finding::Finding;
use super::voters::Checked;

pub(super) fn findings(voters: &[Checked]) -> [Finding; 3] {
    let answers = || voters.iter().filter_map(|it| Some((it, it.info()?)));
    let damaged = answers().filter(|(_, info)| !info.damaged_files.is_empty());
    let is_reverted = |voter: &&Checked| answers().any(|(_, it)| it.reverted.contains(&voter.id));
    let founders = answers().filter(|(_, info)| info.founds_alone && voters.len() > 1);
    [
        Finding::new(
            HealthCode::ControllerFilesDamaged,
            damaged.map(|(it, info)| {
                it.item()
                    .detail(format!("({})", info.damaged_files.join(", ")))
            }),
        ),
        Finding::new(
            HealthCode::ControllerLogReverted,
            voters.iter().filter(is_reverted).map(Checked::item),
        ),
        Finding::new(
            HealthCode::ControllerMayFoundCluster,
            founders.map(|(voter, _)| voter.item()),
        ),
    ]
}
