//! The encoding of validated values. Decoding applies the same checks as their constructors.

use core::net::Ipv4Addr;

use heapless::String;

use super::devices::{DiskSize, Ipv4Cidr, Mac, Serial};
use super::{CommandLine, Digest, MemoryMib, Name, VcpuCount};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// Encodes each type as the raw value that its getter returns.
macro_rules! numbers {
    ($($type:ty: $raw:ty = $getter:ident,)*) => {$(
        impl Wire for $type {
            fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                <$type>::$getter(*self).put(to)
            }

            fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                Self::try_from(<$raw as Wire>::get(from)?).map_err(|_| Malformed::Range)
            }
        }
    )*};
}
numbers! {
    VcpuCount: u8 = get,
    MemoryMib: u32 = get,
    DiskSize: u32 = sectors,
    Mac: [u8; 6] = octets,
}

/// Encodes each type as a counted string.
macro_rules! texts {
    ($($type:ty),*) => {$(
        impl Wire for $type {
            fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                let text = String::<{ <$type>::MAX_BYTES }>::try_from(self.as_str());
                text.map_err(|_| Full)?.put(to)
            }

            fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                let text: String<{ <$type>::MAX_BYTES }> = Wire::get(from)?;
                Self::new(&text).map_err(|_| Malformed::Range)
            }
        }
    )*};
}
texts!(Name, CommandLine, Serial);

impl Wire for Digest {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.0.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.array().map(Self)
    }
}

impl Wire for Ipv4Cidr {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.address().octets().put(to)?;
        self.prefix().put(to)?;
        self.gateway().map(|it| it.octets()).put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let address = Ipv4Addr::from(from.array::<4>()?);
        let prefix = u8::get(from)?;
        let gateway = Option::<[u8; 4]>::get(from)?.map(Ipv4Addr::from);
        Self::new(address, prefix, gateway).map_err(|_| Malformed::Range)
    }
}
