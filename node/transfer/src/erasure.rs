//! Announces that an import may bring back erased data. An erasure keeps no names, so only its time can tell.

use http::Request;
use node_controlplane::admin_api::Erasure;
use node_model::timestamp;

use crate::{
    Remote,
    client::{response, target},
};

/// A warning if the cluster has begun an erasure since an archive was written, or may have. It is `None` also if the
/// server does not tell, for example to an access token without the permission.
pub async fn warning(remote: &Remote, exported_ms: Option<u64>) -> Option<String> {
    let url = target::stream(remote.url(), "/cluster/erasure").ok()?;
    let erasure: Erasure = response::parse(remote.call(|| Request::get(&url)).await.ok()?.body()).ok()?;
    let order = match exported_ms {
        _ if erasure.number == 0 => return None,
        Some(exported_ms) if exported_ms > erasure.began_ms => return None,
        Some(_) => "is",
        None => "may be",
    };
    let began = timestamp::format(erasure.began_ms);
    Some(format!(
        "the archive {order} older than the destination's erasure of {began}, and can bring back erased data: delete \
         that again, and run `holdfast cluster erase`"
    ))
}
