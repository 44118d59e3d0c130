//! Cutting a Pod off from one or all other Pods, or an operator from all Pods, through nft tables of our own in the testbed's
//! network namespace. Touches no interface, and no table that it did not make.

use std::io::Write;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use crate::error::{Context, Error, Result};
use crate::layout;
use crate::operator::OperatorProcess;

/// Made anew by every call, which nft takes as "make sure it is there".
const TABLE: &str = "
table inet testbed_partition {
  set cut { type ipv4_addr; }
  set silent { type ipv4_addr; }
  set links { type ipv4_addr . ipv4_addr; }
  chain between { type filter hook forward priority -10; policy accept; }
  chain arriving { type filter hook prerouting priority -10; policy accept; }
}
";
/// Pods of the testbed have addresses in this network.
const RULES: &str = "
flush chain inet testbed_partition between
add rule inet testbed_partition between ip saddr @cut ip daddr 10.99.0.0/16 drop
add rule inet testbed_partition between ip daddr @cut ip saddr 10.99.0.0/16 drop
add rule inet testbed_partition between ip saddr . ip daddr @links drop
add rule inet testbed_partition between ip daddr . ip saddr @links drop
flush chain inet testbed_partition arriving
add rule inet testbed_partition arriving ip saddr @silent drop
";

/// A Pod that no other Pod can reach, and that reaches none. The kubelet and processes outside Pods
/// still do, so probes go on and a Pod stays ready if they pass. Healed when dropped.
#[derive(Debug)]
#[must_use = "dropping it heals the partition"]
pub struct Partition {
    /// The nft set that holds the element.
    set: &'static str,
    element: String,
    healed: bool,
}

impl Partition {
    /// Cuts off the Pod with this address.
    ///
    /// # Errors
    /// When this process is not inside a testbed, the address is not a Pod's, or nft fails.
    pub fn of(address: &str) -> Result<Self> {
        Self::add("cut", &[address])
    }

    /// Drops every packet that this Pod sends, also to the kubelet and the operator.
    ///
    /// # Errors
    /// The same as [`Partition::of`].
    pub fn silence(address: &str) -> Result<Self> {
        Self::add("silent", &[address])
    }

    /// Drops the packets between these two Pods, in both directions. Each still reaches all others.
    ///
    /// # Errors
    /// The same as [`Partition::of`].
    pub fn between(one: &str, other: &str) -> Result<Self> {
        Self::add("links", &[one, other])
    }

    fn add(set: &'static str, addresses: &[&str]) -> Result<Self> {
        layout::running()?;
        for address in addresses {
            let address: Ipv4Addr = address.parse().context(format_args!("Pod address {address:?}"))?;
            if address.octets()[..2] != [10, 99] || address.octets()[2] == 0 {
                return Err(Error::new(format!("{address} is not the address of a Pod")));
            }
        }
        let element = addresses.join(" . ");
        nft(&format!("{TABLE}{RULES}add element inet testbed_partition {set} {{ {element} }}\n"))?;
        Ok(Partition { set, element, healed: false })
    }

    /// Ends the partition.
    ///
    /// # Errors
    /// When nft fails.
    pub fn heal(mut self) -> Result<()> {
        self.remove()
    }

    fn remove(&mut self) -> Result<()> {
        if !self.healed {
            nft(&format!("delete element inet testbed_partition {} {{ {} }}\n", self.set, self.element))?;
            self.healed = true;
        }
        Ok(())
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, address = %self.element, "the partition was not healed");
        }
    }
}

/// Made anew by every call. Nodes have addresses below 10.99.1.0, Pods above.
const ALONE: &str = "
table inet testbed_alone {
  set groups { type gid; }
  chain out { type filter hook output priority 10; policy accept; }
}
flush chain inet testbed_alone out
add rule inet testbed_alone out meta skgid @groups ip daddr 10.99.1.0-10.99.255.255 drop
";

/// An operator whose packets to Pods are lost, as behind a NetworkPolicy. It reaches the API server, and everybody else
/// reaches the Pods. Healed when dropped.
#[derive(Debug)]
#[must_use = "dropping it heals the fault"]
pub struct CutOff {
    group: u32,
    healed: bool,
}

impl CutOff {
    /// Cuts off this operator, in its later lives too.
    ///
    /// # Errors
    /// When this process is not inside a testbed, or nft fails.
    pub fn of(operator: &OperatorProcess) -> Result<Self> {
        layout::running()?;
        let group = operator.group();
        nft(&format!("{ALONE}add element inet testbed_alone groups {{ {group} }}\n"))?;
        Ok(CutOff { group, healed: false })
    }

    /// Lets its packets pass again.
    ///
    /// # Errors
    /// When nft fails.
    pub fn heal(mut self) -> Result<()> {
        self.remove()
    }

    fn remove(&mut self) -> Result<()> {
        if !self.healed {
            nft(&format!("delete element inet testbed_alone groups {{ {} }}\n", self.group))?;
            self.healed = true;
        }
        Ok(())
    }
}

impl Drop for CutOff {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, group = self.group, "the operator is still cut off");
        }
    }
}

fn nft(commands: &str) -> Result<()> {
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("running nft")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(commands.as_bytes()).context("writing to nft")?;
    }
    let out = child.wait_with_output().context("waiting for nft")?;
    if out.status.success() {
        return Ok(());
    }
    Err(Error::new(format!("nft: {}", String::from_utf8_lossy(&out.stderr).trim())))
}
