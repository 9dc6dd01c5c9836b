//! Finds out which process has opened a connection on this machine, from `/proc`.

use std::{fs, net::SocketAddr};

/// Returns the index of the process that connected from `from` to `to`. None if it is no process of the list.
pub(crate) fn connecting_process(from: SocketAddr, to: SocketAddr, pids: &[u32]) -> Option<usize> {
    let inode = inode(&fs::read_to_string("/proc/net/tcp").ok()?, from.port(), to.port())?;
    let wanted = format!("socket:[{inode}]");
    pids.iter().position(|pid| {
        let Ok(open) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
        open.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|link| link.as_os_str() == wanted.as_str()))
    })
}

/// Returns the inode of the socket with these ports. The fields of a line are: number, local address, remote address, state,
/// queues, timer, retransmits, user, timeout, inode.
fn inode(table: &str, from: u16, to: u16) -> Option<u64> {
    let (from, to) = (format!(":{from:04X}"), format!(":{to:04X}"));
    table.lines().find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let is_it = fields.nth(1)?.ends_with(&from) && fields.next()?.ends_with(&to);
        is_it.then(|| fields.nth(6)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_found_at_the_other_end() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let socket = std::net::TcpStream::connect(to).unwrap();
        let from = socket.local_addr().unwrap();
        assert_eq!(connecting_process(from, to, &[1, std::process::id()]), Some(1));
        assert_eq!(connecting_process(from, to, &[]), None);
    }
}
