//! A start with the released [`Config`].

use super::{Config, Log, Server};
use crate::{ConfigError, ShortFlag, Sources, node};

#[derive(Debug)]
#[non_exhaustive]
pub enum Startup {
    WithIds(Config),
    WithoutIds(WithoutIds),
}

#[derive(Debug)]
#[non_exhaustive]
pub struct WithoutIds {
    pub config: Config,
    pub has_addresses: bool,
}

impl Startup {
    pub fn complete(self) -> Result<Config, Box<WithoutIds>> {
        match self {
            Self::WithIds(config) => Ok(config),
            Self::WithoutIds(given) => Err(Box::new(given)),
        }
    }

    pub fn load(sources: &Sources, short: &[(&ShortFlag, String)]) -> Result<Self, ConfigError> {
        Ok(match node::Startup::load(sources, short)? {
            node::Startup::WithIds(config) => Self::WithIds(config.into()),
            node::Startup::WithoutIds(given) => {
                Self::WithoutIds(WithoutIds { config: given.config.into(), has_addresses: given.has_addresses })
            }
        })
    }

    pub fn log(&self) -> &Log {
        &self.config().log
    }

    pub fn server(&self) -> &Server {
        &self.config().server
    }

    fn config(&self) -> &Config {
        match self {
            Self::WithIds(config) | Self::WithoutIds(WithoutIds { config, .. }) => config,
        }
    }
}

impl From<Startup> for node::Startup {
    fn from(released: Startup) -> Self {
        let config = released.config().into();
        match released {
            Startup::WithIds(_) => Self::WithIds(config),
            Startup::WithoutIds(WithoutIds { has_addresses, .. }) => {
                Self::WithoutIds(node::WithoutIds { config, has_addresses, amends: None })
            }
        }
    }
}
