"""The peer protocol: messages, their encoding, identities and signatures."""
