//! Networks in CIDR notation, and the classification of IP addresses by the IANA special-purpose registries.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnet::IpNet;

/// A range of addresses, such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

/// Why a text is not a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNetwork {
    /// It is not an address with a prefix length.
    #[error("expected ADDRESS/PREFIX, such as \"10.1.0.0/16\" or \"::1/128\"")]
    Syntax,
    /// Probably a typing error, which would admit more addresses than intended.
    #[error("the address has bits set beyond the prefix length")]
    HostBits,
}

/// Where an address leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Global unicast.
    Public,
    /// Loopback, or a range that is routed only within a site.
    Private,
    /// Link-local, cloud metadata, multicast, unspecified or reserved.
    Forbidden,
}

/// The first network that contains an address determines its class. An address in none is forbidden.
const CLASSES: &[(Network, Class)] = &[
    // Metadata services outside the link-local ranges: Alibaba Cloud, Azure, AWS, Google Cloud, Oracle Cloud, Akamai, Scaleway.
    (v4([100, 100, 100, 200], 32), Class::Forbidden),
    (v4([168, 63, 129, 16], 32), Class::Forbidden),
    (v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0], 32), Class::Forbidden),
    (v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254], 128), Class::Forbidden),
    (v6([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe], 128), Class::Forbidden),
    (v6([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1], 128), Class::Forbidden),
    (v6([0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42], 128), Class::Forbidden),
    // "This network", link-local, protocol assignments, 6to4 relays, multicast and reserved.
    (v4([0, 0, 0, 0], 8), Class::Forbidden),
    (v4([169, 254, 0, 0], 16), Class::Forbidden),
    (v4([192, 0, 0, 0], 24), Class::Forbidden),
    (v4([192, 88, 99, 0], 24), Class::Forbidden),
    (v4([224, 0, 0, 0], 3), Class::Forbidden),
    // Protocol assignments, including Teredo.
    (v6([0x2001, 0, 0, 0, 0, 0, 0, 0], 23), Class::Forbidden),
    // Loopback, private use, and carrier-grade NAT.
    (v4([127, 0, 0, 0], 8), Class::Private),
    (v4([10, 0, 0, 0], 8), Class::Private),
    (v4([172, 16, 0, 0], 12), Class::Private),
    (v4([192, 168, 0, 0], 16), Class::Private),
    (v4([100, 64, 0, 0], 10), Class::Private),
    (v6([0, 0, 0, 0, 0, 0, 0, 1], 128), Class::Private),
    (v6([0xfc00, 0, 0, 0, 0, 0, 0, 0], 7), Class::Private),
    // Benchmarking and documentation, which some sites use as private ranges.
    (v4([198, 18, 0, 0], 15), Class::Private),
    (v4([192, 0, 2, 0], 24), Class::Private),
    (v4([198, 51, 100, 0], 24), Class::Private),
    (v4([203, 0, 113, 0], 24), Class::Private),
    (v6([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0], 32), Class::Private),
    (v6([0x3fff, 0, 0, 0, 0, 0, 0, 0], 20), Class::Private),
    // Global unicast.
    (v4([0, 0, 0, 0], 0), Class::Public),
    (v6([0x2000, 0, 0, 0, 0, 0, 0, 0], 3), Class::Public),
];

const fn v4(octets: [u8; 4], prefix: u8) -> Network {
    Network(IpNet::new_assert(IpAddr::V4(Ipv4Addr::from_octets(octets)), prefix))
}

const fn v6(segments: [u16; 8], prefix: u8) -> Network {
    Network(IpNet::new_assert(IpAddr::V6(Ipv6Addr::from_segments(segments)), prefix))
}

/// The IPv4 address that an IPv6 address embeds (mapped, NAT64 or 6to4), or else the address itself.
pub(super) fn unembedded(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, high, low] | [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
            Ipv4Addr::from_bits((u32::from(high) << 16) | u32::from(low)).into()
        }
        _ => address,
    }
}

pub(super) fn class_of(address: IpAddr) -> Class {
    let address = unembedded(address);
    let found = CLASSES.iter().find(|(network, _)| network.contains(address));
    found.map_or(Class::Forbidden, |(_, class)| *class)
}

impl Network {
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let network: IpNet = text.parse().map_err(|_| InvalidNetwork::Syntax)?;
        let is_exact = network == network.trunc();
        is_exact.then_some(Self(network)).ok_or(InvalidNetwork::HostBits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_class(class: Class, addresses: &str) {
        for address in addresses.split_whitespace() {
            assert_eq!(class_of(address.parse().unwrap()), class, "{address}");
        }
    }

    #[test]
    fn the_neighbours_of_special_ranges_are_public() {
        assert_class(
            Class::Public,
            "1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 126.255.255.255 128.0.0.0 169.253.255.255 169.255.0.0
             172.15.255.255 172.32.0.0 192.167.255.255 192.169.0.0 198.17.255.255 198.20.0.0 223.255.255.255
             2000:: 2001:200:: 2001:db9:: 3fff:1000::",
        );
    }

    #[test]
    fn loopback_and_site_ranges_are_private() {
        assert_class(
            Class::Private,
            "127.0.0.1 127.255.255.255 10.0.0.0 10.255.255.255 172.16.0.0 172.31.255.255 192.168.0.1 100.64.0.0 100.127.255.255
             198.19.255.255 192.0.2.1 198.51.100.1 203.0.113.1 ::1 fc00:: fdff::1 2001:db8::1 3fff::1",
        );
    }

    #[test]
    fn link_local_metadata_multicast_and_reserved_addresses_are_forbidden() {
        assert_class(
            Class::Forbidden,
            "0.0.0.0 0.1.2.3 169.254.0.0 169.254.169.254 100.100.100.200 168.63.129.16 192.0.0.192 224.0.0.1 240.0.0.1
             255.255.255.255 :: fe80::1 fec0::1 ff02::1 fd00:ec2::254 fd20:ce::254 2001::1 64:ff9b:1::1 100::1 ::11.0.0.1",
        );
    }

    #[test]
    fn an_embedded_ipv4_address_determines_the_class() {
        assert_class(Class::Public, "::ffff:11.0.0.1 64:ff9b::11.0.0.1 2002:b00:1::1");
        assert_class(Class::Private, "::ffff:127.0.0.1 64:ff9b::10.0.0.1 2002:c0a8:1::1");
        assert_class(
            Class::Forbidden,
            "::ffff:169.254.0.1 64:ff9b::169.254.0.1 2002:a9fe:1::1",
        );
    }

    #[test]
    fn a_network_contains_only_addresses_of_its_family_and_prefix() {
        for (network, address, expected) in [
            ("10.1.0.0/16", "10.1.255.255", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.0.0/16", "a01::", false),
            ("0.0.0.0/0", "255.255.255.255", true),
            ("::/0", "10.0.0.1", false),
            ("::1/128", "::1", true),
            ("::1/128", "::", false),
        ] {
            let contains = network.parse::<Network>().unwrap().contains(address.parse().unwrap());
            assert_eq!(contains, expected, "{address} in {network}");
        }
    }

    #[test]
    fn invalid_networks_are_rejected() {
        for text in [
            "",
            "10.0.0.0",
            "10.0.0.0/",
            "10.0.0.0/33",
            "::/129",
            "10.0.0/8",
            "localhost/8",
        ] {
            assert_eq!(text.parse::<Network>(), Err(InvalidNetwork::Syntax), "{text}");
        }
        assert_eq!("10.1.0.0/8".parse::<Network>(), Err(InvalidNetwork::HostBits));
    }
}
