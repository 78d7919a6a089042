//! What a mount shows, as fstab and the command line name it.

use keelfs_net::NodeList;
use std::fmt;
use std::str::FromStr;

/// The mount option that names the certificate directory.
pub const TLS_OPTION: &str = "tls=";

/// `HOST[:PORT][,…][:/DIR]`: a directory of a cluster's tree, by default its root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    pub nodes: NodeList,
    pub path: String,
}

impl Default for Export {
    fn default() -> Export {
        Export { nodes: NodeList(Vec::new()), path: "/".into() }
    }
}

impl FromStr for Export {
    type Err = String;
    fn from_str(text: &str) -> Result<Export, String> {
        let (nodes, path) = text.split_once(":/").unwrap_or((text, ""));
        Ok(Export { nodes: nodes.parse()?, path: format!("/{path}") })
    }
}

/// In the form that fstab uses.
impl fmt::Display for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.nodes, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_a_list_of_nodes_and_a_directory() {
        for (text, nodes, path) in [
            ("a", "a:7700", "/"),
            ("a:1,b:/", "a:1,b:7700", "/"),
            ("[::1]:/x:/y", "[::1]:7700", "/x:/y"),
            ("::1:/a", "[::1]:7700", "/a"),
        ] {
            let export: Export = text.parse().unwrap();
            assert_eq!((export.nodes.to_string().as_str(), export.path.as_str()), (nodes, path));
            assert_eq!(export.to_string().parse(), Ok(export));
        }
    }
}
