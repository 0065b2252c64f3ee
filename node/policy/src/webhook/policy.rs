//! The address policy, which prevents server-side request forgery. It performs no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{
    address::{Class, Network, class_of, unembedded},
    url::{Host, UrlRejected, WebhookUrl},
};

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The addresses to which webhooks may be sent: public ones, and the loopback or private ones that the operator has admitted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressPolicy {
    admitted: Vec<Network>,
}

impl AddressPolicy {
    /// The policy that admits the loopback and private addresses in these networks.
    #[must_use]
    pub fn new(admitted: Vec<Network>) -> Self {
        Self { admitted }
    }

    /// Parses a URL, and checks all that can be checked without resolving its host.
    ///
    /// # Errors
    /// If the URL is malformed, or certainly not allowed.
    pub fn check_url(&self, text: &str) -> Result<WebhookUrl, UrlRejected> {
        let url = text.parse()?;
        self.destinations(&url, Vec::new())?;
        Ok(url)
    }

    /// The addresses to connect to. `resolved` are those of the URL's host, if that is a name: all of them must be allowed.
    pub(super) fn destinations(&self, url: &WebhookUrl, resolved: Vec<IpAddr>) -> Result<Vec<IpAddr>, UrlRejected> {
        let addresses = match url.host {
            Host::Address(address) => vec![address],
            // An operator who admits the loopback range of one family means `localhost`, too.
            Host::Localhost => match LOCALHOST
                .into_iter()
                .filter(|address| self.admits(*address))
                .collect::<Vec<_>>()
            {
                admitted if admitted.is_empty() => return Err(UrlRejected::NotAdmitted),
                admitted => admitted,
            },
            Host::Name(_) if !url.is_https && self.admitted.is_empty() => return Err(UrlRejected::Unencrypted),
            Host::Name(_) => resolved,
        };
        for address in &addresses {
            self.check_address(*address, url.is_https)?;
        }
        Ok(addresses)
    }

    fn check_address(&self, address: IpAddr, is_https: bool) -> Result<(), UrlRejected> {
        // A translated address is reached through another network than the admitted one.
        let is_translated = unembedded(address) != address.to_canonical();
        match class_of(address) {
            Class::Forbidden => Err(UrlRejected::Forbidden),
            Class::Private if !self.admits(address) => Err(UrlRejected::NotAdmitted),
            Class::Private if !is_translated => Ok(()),
            Class::Private | Class::Public if is_https => Ok(()),
            Class::Private | Class::Public => Err(UrlRejected::Unencrypted),
        }
    }

    fn admits(&self, address: IpAddr) -> bool {
        let address = unembedded(address);
        self.admitted.iter().any(|network| network.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use UrlRejected::{Forbidden, NotAdmitted, Unencrypted};

    fn policy(networks: &str) -> AddressPolicy {
        AddressPolicy::new(networks.split_whitespace().map(|text| text.parse().unwrap()).collect())
    }

    fn addresses(list: &str) -> Vec<IpAddr> {
        list.split_whitespace().map(|text| text.parse().unwrap()).collect()
    }

    /// The fake resolver.
    fn resolve(name: &str) -> Vec<IpAddr> {
        addresses(match name {
            "public.example" => "11.0.0.1 2000::1",
            "private.example" => "10.1.0.1",
            "mixed.example" => "11.0.0.1 10.1.0.1",
            "mapped.example" => "::ffff:10.1.0.1",
            "loopback.example" => "127.0.0.1",
            "link-local.example" => "11.0.0.1 169.254.0.1",
            _ => "",
        })
    }

    #[test]
    fn literal_addresses_and_schemes_are_checked_without_resolving() {
        for (networks, url, expected) in [
            ("", "https://11.0.0.1/", Ok(())),
            ("", "https://private.example/", Ok(())),
            ("", "https://10.1.0.1/", Err(NotAdmitted)),
            ("", "http://127.0.0.1/", Err(NotAdmitted)),
            ("", "https://[::ffff:7f00:1]/", Err(NotAdmitted)),
            ("", "https://a.LOCALHOST./", Err(NotAdmitted)),
            ("", "http://11.0.0.1/", Err(Unencrypted)),
            ("10.1.0.0/16", "https://10.1.0.1/", Ok(())),
            ("10.1.0.0/16", "https://10.2.0.1/", Err(NotAdmitted)),
            ("10.1.0.0/16", "http://10.1.0.1/", Ok(())),
            ("10.1.0.0/16", "http://10.2.0.1/", Err(NotAdmitted)),
            ("0.0.0.0/0", "http://11.0.0.1/", Err(Unencrypted)),
            ("127.0.0.0/8", "http://127.0.0.1/", Ok(())),
            ("127.0.0.0/8", "http://localhost/", Ok(())),
            ("127.0.0.0/8", "http://[::1]/", Err(NotAdmitted)),
            ("127.0.0.0/8", "http://[64:ff9b::7f00:1]/", Err(Unencrypted)),
            ("127.0.0.0/8", "http://loopback.example/", Ok(())),
            ("", "http://private.example/", Err(Unencrypted)),
            ("0.0.0.0/0 169.254.0.0/16", "https://169.254.169.254/", Err(Forbidden)),
            ("0.0.0.0/0", "https://0.0.0.0/", Err(Forbidden)),
            ("::/0", "https://[fd00:ec2::254]/", Err(Forbidden)),
            ("::/0", "https://[::ffff:a01:1]/", Err(NotAdmitted)),
        ] {
            assert_eq!(
                policy(networks).check_url(url).map(drop),
                expected,
                "{url} with {networks:?}"
            );
        }
    }

    #[test]
    fn plain_http_reaches_a_name_only_within_the_admitted_networks() {
        for (name, expected) in [
            ("private.example", Ok("10.1.0.1")),
            ("public.example", Err(Unencrypted)),
            ("mixed.example", Err(Unencrypted)),
            ("loopback.example", Err(NotAdmitted)),
        ] {
            let url = format!("http://{name}/").parse().unwrap();
            assert_eq!(
                policy("10.1.0.0/16").destinations(&url, resolve(name)),
                expected.map(addresses),
                "{name}"
            );
        }
    }

    #[test]
    fn every_address_of_a_name_must_be_allowed() {
        for (networks, name, expected) in [
            ("", "public.example", Ok("11.0.0.1 2000::1")),
            ("", "private.example", Err(NotAdmitted)),
            ("", "mixed.example", Err(NotAdmitted)),
            ("", "mapped.example", Err(NotAdmitted)),
            ("", "loopback.example", Err(NotAdmitted)),
            ("10.1.0.0/16", "mixed.example", Ok("11.0.0.1 10.1.0.1")),
            ("10.1.0.0/16", "mapped.example", Ok("::ffff:10.1.0.1")),
            ("0.0.0.0/0", "link-local.example", Err(Forbidden)),
            ("127.0.0.0/8", "localhost", Ok("127.0.0.1")),
            ("::1/128", "localhost", Ok("::1")),
        ] {
            let url = format!("https://{name}/").parse().unwrap();
            let destinations = policy(networks).destinations(&url, resolve(name));
            assert_eq!(destinations, expected.map(addresses), "{name} with {networks:?}");
        }
    }
}
