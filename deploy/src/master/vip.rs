//! The virtual IP in a new master's certificate and stable URL.

use std::net::IpAddr;

use super::{Master, MasterError, Shared};

impl Master {
    /// Makes the virtual IP the stable URL, unless the cluster has another one; the API's certificate names it in both
    /// cases. `given` is this master before it inherited anything.
    pub(super) fn use_vip(&mut self, given: &Master, shared: &Shared) -> Result<(), MasterError> {
        let inherited = shared.settings.get("vip").and_then(|vip| vip.as_str());
        let own = given.settings.iter().rfind(|(key, _)| key == "vip");
        let vip = own.map(|(_, vip)| vip.as_str()).or(inherited);
        // Loading the settings rejects an address that does not parse.
        let Some(vip) = vip.and_then(|vip| vip.parse::<IpAddr>().ok()) else {
            return Ok(());
        };
        let former = inherited.and_then(|vip| vip.parse::<IpAddr>().ok());
        match &self.control_plane {
            Some(url) if url.ip() == Some(vip) && url.port != self.ports.api => {
                return Err(MasterError::Settings(format!(
                    "the virtual IP is served at {url}: pass --api-port {}",
                    url.port
                )));
            }
            Some(url) if url.ip() == Some(vip) => {}
            Some(url)
                if given.control_plane.is_some() || former.is_none() || url.ip() != former =>
            {
                if !self.names.contains(&vip.to_string()) {
                    self.names.push(vip.to_string());
                }
            }
            // There is no URL, or a restore replaces the address.
            _ => {
                self.control_plane = Some(self.url(self.ports.api).with_host(vip));
            }
        }
        Ok(())
    }
}
