//! Reason codes of MQTT 5.0 (§2.4), and their equivalents in MQTT 3.

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        /// A reason code. Codes below 0x80 mean success.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason { $($(#[$doc])* $name,)* }

        impl Reason {
            /// Returns the wire value of the reason code.
            #[must_use]
            pub fn code(self) -> u8 {
                match self { $(Self::$name => $code,)* }
            }
        }
    };
}

reasons! {
    /// Success. The same code also means Normal Disconnection and Granted QoS 0.
    Success = 0x00;
    /// QoS 1 granted.
    GrantedQos1 = 0x01;
    /// QoS 2 granted.
    GrantedQos2 = 0x02;
    /// The message was accepted, but routed to no queue.
    NoMatchingSubscribers = 0x10;
    /// There is no subscription for the filter in an UNSUBSCRIBE.
    NoSubscriptionExisted = 0x11;
    /// Any other failure.
    Unspecified = 0x80;
    /// The packet cannot be decoded.
    MalformedPacket = 0x81;
    /// The packet violates the protocol.
    ProtocolError = 0x82;
    /// The packet is valid, but the server cannot process it.
    ImplementationSpecific = 0x83;
    /// The server does not support this protocol version.
    UnsupportedProtocolVersion = 0x84;
    /// The client identifier is well-formed, but not allowed.
    ClientIdentifierNotValid = 0x85;
    /// The user name or password is incorrect.
    BadUserNameOrPassword = 0x86;
    /// The user lacks a permission.
    NotAuthorized = 0x87;
    /// The server is temporarily unavailable.
    ServerUnavailable = 0x88;
    /// The server cannot continue to serve the client.
    ServerBusy = 0x89;
    /// The server is stopping.
    ServerShuttingDown = 0x8b;
    /// The authentication method is not supported.
    BadAuthenticationMethod = 0x8c;
    /// No packet arrived for one and a half keep-alive intervals.
    KeepAliveTimeout = 0x8d;
    /// Another connection uses the client identifier.
    SessionTakenOver = 0x8e;
    /// The topic filter is invalid or not allowed.
    TopicFilterInvalid = 0x8f;
    /// The topic name is invalid or not allowed.
    TopicNameInvalid = 0x90;
    /// The packet identifier is in use.
    PacketIdentifierInUse = 0x91;
    /// The packet identifier is not known.
    PacketIdentifierNotFound = 0x92;
    /// The client has exceeded the Receive Maximum.
    ReceiveMaximumExceeded = 0x93;
    /// The topic alias is 0 or above the maximum.
    TopicAliasInvalid = 0x94;
    /// The packet is larger than the maximum.
    PacketTooLarge = 0x95;
    /// A quota or limit was exceeded.
    QuotaExceeded = 0x97;
    /// An operator has closed the connection.
    AdministrativeAction = 0x98;
    /// The client's token has expired.
    MaximumConnectTime = 0xA0;
    /// Retained messages are not supported.
    RetainNotSupported = 0x9a;
    /// The QoS is not supported.
    QosNotSupported = 0x9b;
    /// Shared subscriptions are not supported.
    SharedSubscriptionsNotSupported = 0x9e;
}

impl Reason {
    /// Whether the code means a failure.
    #[must_use]
    pub fn is_failure(self) -> bool {
        self.code() >= 0x80
    }

    /// The CONNACK return code in MQTT 3.1 and 3.1.1.
    #[must_use]
    pub fn connack_v3(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::UnsupportedProtocolVersion => 1,
            Self::ClientIdentifierNotValid => 2,
            Self::BadUserNameOrPassword => 4,
            Self::NotAuthorized | Self::QuotaExceeded => 5,
            Self::GrantedQos1
            | Self::GrantedQos2
            | Self::NoMatchingSubscribers
            | Self::NoSubscriptionExisted
            | Self::Unspecified
            | Self::MalformedPacket
            | Self::ProtocolError
            | Self::ImplementationSpecific
            | Self::ServerUnavailable
            | Self::ServerBusy
            | Self::ServerShuttingDown
            | Self::BadAuthenticationMethod
            | Self::KeepAliveTimeout
            | Self::SessionTakenOver
            | Self::TopicFilterInvalid
            | Self::TopicNameInvalid
            | Self::PacketIdentifierInUse
            | Self::PacketIdentifierNotFound
            | Self::ReceiveMaximumExceeded
            | Self::TopicAliasInvalid
            | Self::PacketTooLarge
            | Self::AdministrativeAction
            | Self::MaximumConnectTime
            | Self::RetainNotSupported
            | Self::QosNotSupported
            | Self::SharedSubscriptionsNotSupported => 3,
        }
    }
}
