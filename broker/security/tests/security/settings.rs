use kuorum_security::settings::{
    add_scram_warning, client_security, is_secret_key, is_security_key, listener_security,
    parse_add_scram, substitute,
};
use kuorum_security::{
    ClientAuth, ClientSasl, ClientSecurity, ConfigError, JwksSource, KeyStore, ListenerSecurity,
    MappingRules, ScramCredential, SecurityProtocol, Source, TlsVersion,
};

pub const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('|').filter_map(|pair| pair.split_once('='))
}

pub fn client(text: &str) -> Result<ClientSecurity, ConfigError> {
    client_security(pairs(text))
}

pub fn listener(text: &str, file: Option<&str>) -> Result<ListenerSecurity, ConfigError> {
    let text = format!("ssl.keystore.location=k.p12|{text}");
    let get = |key: &str| {
        pairs(&text)
            .filter(|(k, _)| *k == key)
            .last()
            .map(|(_, v)| v.to_owned())
    };
    listener_security("OUT", SecurityProtocol::SaslSsl, &get, file)
}

fn jaas(options: &str) -> Result<ClientSecurity, ConfigError> {
    client(&format!(
        "security.protocol=SASL_SSL|sasl.mechanism=PLAIN|sasl.jaas.config={PLAIN} {options}"
    ))
}

#[test]
fn jaas_values_are_read_as_java_reads_them() {
    for (written, password) in [
        (r#""a,=;' b""#, "a,=;' b"),
        (r#"'a"b'"#, "a\"b"),
        (r#""a\"b\\c\t\101\q""#, "a\"b\\c\tAq"),
        ("bare-word_1.$", "bare-word_1.$"),
        ("/* comment */ \"pä//ß\" // comment\r\n", "pä//ß"),
    ] {
        let sasl = jaas(&format!("REQUIRED username = u password={written};"))
            .unwrap()
            .sasl;
        assert_eq!(
            sasl,
            Some(ClientSasl::Plain {
                username: "u".into(),
                password: password.into()
            })
        );
    }
}

#[test]
fn jaas_errors_name_the_position_and_not_the_value() {
    for (options, reason) in [
        (
            "required\npassword=\"hunter2\"",
            "closing \";\" at line 2, column 19",
        ),
        (
            "required\npassword=\"hunter2;",
            "closing quote for the value at line 2, column 10",
        ),
        ("required password=“hunter2”;", "straight quote"),
        ("required password=a hunter2;", "double quotes"),
        ("hunter2;", "\"required\""),
        ("required; hunter2 required;", "unknown login module"),
    ] {
        let error = jaas(options).unwrap_err().to_string();
        assert!(
            error.contains(reason) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn java_and_librdkafka_names_mean_the_same() {
    let java = "security.protocol=SASL_SSL|sasl.mechanism=SCRAM-SHA-512|ssl.protocol=TLSv1.3|acks=all|\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=u password=' p';|\
        ssl.truststore.location=ca.pem|ssl.truststore.type=PEM|ssl.endpoint.identification.algorithm=|\
        ssl.keystore.key=KEY|ssl.keystore.certificate.chain=CHAIN";
    let librdkafka = "security.protocol=sasl_ssl|sasl.mechanisms=SCRAM-SHA-512|sasl.username=u|sasl.password= p|\
        ssl.ca.location=ca.pem|ssl.endpoint.identification.algorithm=none|ssl.key.pem=KEY|ssl.certificate.pem=CHAIN";
    let security = client(java).unwrap();
    assert_eq!(security, client(librdkafka).unwrap());
    assert!(!security.tls.verify_host_name && security.tls.verify_certificate);
    assert!(matches!(
        security.tls.key_store,
        Some(KeyStore::Separate { .. })
    ));
    assert_eq!(client("acks=all").unwrap(), ClientSecurity::default());
    assert_eq!(
        client("ssl.enabled.protocols=TLSv1.2,TLSv1")
            .unwrap()
            .tls
            .protocols,
        [TlsVersion::Tls12]
    );

    let oauth = "security.protocol=SASL_SSL|sasl.mechanism=OAUTHBEARER|\
        sasl.oauthbearer.token.endpoint.url=https://idp.invalid";
    let java = "sasl.login.callback.handler.class=\
        org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler|\
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
        clientId=i clientSecret=s scope=x extension_a=b ssl.truststore.location=idp.pem;";
    let librdkafka = "sasl.oauthbearer.method=oidc|sasl.oauthbearer.client.id=i|sasl.oauthbearer.client.secret=s|\
        sasl.oauthbearer.scope=x|sasl.oauthbearer.extensions=a=b|https.ca.location=idp.pem";
    let security = client(&format!("{oauth}|{java}")).unwrap();
    assert_eq!(security, client(&format!("{oauth}|{librdkafka}")).unwrap());
    let Some(ClientSasl::OAuthBearer {
        endpoint: Some(endpoint),
        ..
    }) = security.sasl
    else {
        panic!()
    };
    assert_eq!(
        endpoint.tls.trust_store.unwrap().source,
        Source::File("idp.pem".into())
    );
}

#[test]
fn client_settings_are_refused_by_name() {
    for (text, expected) in [
        ("security.protocol=TLS", "security.protocol: unknown"),
        ("security.protocol=SASL_SSL", "sasl.mechanism: is required"),
        (
            "security.protocol=SASL_SSL|sasl.mechanism=GSSAPI",
            "sasl.mechanism: GSSAPI",
        ),
        (
            "security.protocol=SASL_SSL|sasl.mechanism=PLAIN|sasl.username=u",
            "sasl.password: PLAIN needs",
        ),
        ("ssl.trustore.location=x", "ssl.trustore.location: unknown"),
        ("ssl.keystore.type=JCEKS", "ssl.keystore.type: only"),
        (
            "ssl.key.location=k",
            "ssl.key.location: needs a certificate",
        ),
        (
            "ssl.key.location=-----BEGIN",
            "ssl.key.location: expected the path",
        ),
        (
            "ssl.ca.location=a|ssl.ca.pem=b",
            "ssl.ca.pem: cannot be set together",
        ),
        (
            "ssl.enabled.protocols=TLSv1.1",
            "ssl.enabled.protocols: must include",
        ),
        (
            "sasl.login.class=com.example.Login",
            "sasl.login.class: Java classes",
        ),
        (
            "enable.sasl.oauthbearer.unsecure.jwt=true",
            "enable.sasl.oauthbearer.unsecure.jwt: unsigned",
        ),
    ] {
        let error = client(text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    assert!(is_security_key("enable.ssl.certificate.verification") && !is_security_key("acks"));
    assert!(
        is_secret_key("listener.name.a.plain.sasl.jaas.config")
            && !is_secret_key("ssl.key.location")
    );
}

#[test]
fn a_listeners_prefix_wins() {
    let auth = |text: &str| {
        listener(text, None)
            .map(|l| l.tls.unwrap().client_auth)
            .map_err(|e| e.key)
    };
    assert_eq!(auth("ssl.client.auth=required"), Ok(ClientAuth::None));
    let required = "listener.name.out.ssl.client.auth=required";
    assert_eq!(auth(required), Err("ssl.truststore.location".into()));
    assert_eq!(
        auth(&format!("{required}|ssl.truststore.location=t")),
        Ok(ClientAuth::Required)
    );
    assert!(
        auth("listener.name.out.scram-sha-256.sasl.server.callback.handler.class=a.B").is_err()
    );

    let file = format!(
        "\u{feff}KafkaClient {{ x required; }};\r\nKafkaServer {{\r\n {PLAIN} required user_file=\"p\";\r\n}};"
    );
    let users = |text: &str, file: &str| -> Vec<String> {
        let text = format!(
            "sasl.enabled.mechanisms=GSSAPI|listener.name.out.sasl.enabled.mechanisms=PLAIN|{text}"
        );
        listener(&text, Some(file))
            .unwrap()
            .sasl
            .unwrap()
            .plain_users
            .into_keys()
            .collect()
    };
    assert_eq!(users("", &file), ["file"]);
    assert_eq!(
        users(
            "",
            &format!("{file} out.KafkaServer {{ {PLAIN} required user_own=p; }};")
        ),
        ["own"]
    );
    let inline = format!(
        "listener.name.out.plain.sasl.jaas.config={PLAIN} required username=x user_inline=p;"
    );
    assert_eq!(users(&inline, &file), ["inline"]);
}

#[test]
fn keys_must_come_from_a_trusted_source() {
    let base = "sasl.enabled.mechanisms=OAUTHBEARER|sasl.oauthbearer.expected.audience=a";
    for (url, accepted) in [
        ("https://idp.invalid/keys", true),
        ("file:///keys.json", true),
        ("http://127.0.0.1:8080/keys", true),
        ("http://[::1]/keys", true),
        ("http://idp.invalid/keys", false),
        ("http://localhost.idp.invalid", false),
        ("http://localhost:80@idp.invalid", false),
        ("", false),
    ] {
        let text = format!("{base}|sasl.oauthbearer.jwks.endpoint.url={url}");
        assert!(listener(&text, None).is_err(), "the issuer is required");
        assert_eq!(
            listener(&format!("{text}|sasl.oauthbearer.expected.issuer=i"), None).is_ok(),
            accepted,
            "{url}"
        );
    }
}

#[test]
fn the_issuer_is_verified_with_the_stores_of_the_login_module() {
    let base = "sasl.enabled.mechanisms=OAUTHBEARER|ssl.truststore.location=clients.pem|\
        sasl.oauthbearer.expected.audience=a|sasl.oauthbearer.expected.issuer=i|\
        sasl.oauthbearer.jwks.endpoint.url=https://u:hunter2@idp.invalid/keys?hunter2";
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
        ssl.truststore.location=\"idp.jks\";";
    let line = format!("{base}|listener.name.out.oauthbearer.sasl.jaas.config={module}");
    let file = format!("KafkaServer {{ {PLAIN} required; {module} }};");
    for (text, file, expected) in [
        (base, None, None),
        (line.as_str(), None, Some("idp.jks")),
        (base, Some(file.as_str()), Some("idp.jks")),
    ] {
        let sasl = listener(text, file).unwrap().sasl.unwrap();
        let source = sasl.oauth.unwrap().jwks;
        assert_eq!(source.to_string(), "https://idp.invalid/keys");
        let JwksSource::Url(_, tls) = source else {
            panic!("{source}");
        };
        let expected = expected.map(|path| Source::File(path.into()));
        assert_eq!(tls.trust_store.map(|store| store.source), expected);
    }
}

#[test]
fn subjects_map_to_names() {
    for (rules, subject, name) in [
        ("", r"CN=Doe\, J,O=x", Some(r"CN=Doe\, J,O=x")),
        (
            "RULE:^CN=(.*?),OU=(.*?)$/$1@$2/L, DEFAULT",
            "CN=Äb,OU=Ops",
            Some("äb@ops"),
        ),
        (
            "RULE:^CN=(.*?),OU=(.*?)$/$1/,\n DEFAULT",
            "O=x",
            Some("O=x"),
        ),
        (
            r"RULE:(?i)cn=(\w{1,9}),.*/$1_x/U",
            "CN=app,O=x",
            Some("APP_X"),
        ),
        (
            r"RULE:CN=(?<n>.*)\/a/${n}\/$10$7/",
            "CN=b/a",
            Some("b/b0$7"),
        ),
        ("RULE:CN=admin/root/", "CN=admin,O=other", None),
        ("RULE:CN=a|CN=b/x/", "CN=ab", None),
        ("RULE:^.*$//", "CN=a", None),
    ] {
        let principal = rules.parse::<MappingRules>().unwrap().apply(subject).ok();
        assert_eq!(principal.as_ref().map(|p| p.name()), name, "{rules}");
    }
    for (rules, reason) in [
        ("DEFAULT,RULE:a/b", "rule 2"),
        ("RULE:(?=a)/b/", "look-around"),
    ] {
        assert!(
            rules
                .parse::<MappingRules>()
                .unwrap_err()
                .reason
                .contains(reason)
        );
    }
}

#[test]
fn add_scram_takes_a_password_or_a_salted_one() {
    use base64::prelude::{BASE64_STANDARD, Engine};
    let (name, mechanism, credential) = parse_add_scram(
        r#"SCRAM-SHA-256=[name=a, password="x,=]",salt="c2FsdA==",iterations=8192]"#,
    )
    .unwrap();
    assert_eq!((name.as_str(), credential.iterations), ("a", 8192));
    let salted = BASE64_STANDARD.encode(
        mechanism
            .salt_password(&"x,=]".into(), b"salt", 8192)
            .expose(),
    );
    let text =
        format!("SCRAM-SHA-256=[name=a,salt=c2FsdA==,iterations=8192,saltedpassword={salted}]");
    assert_eq!(parse_add_scram(&text).unwrap().2, credential);
    assert_eq!(
        ScramCredential::decode(&credential.encode()),
        Ok(credential)
    );
    for fields in [
        "name=a,password=x,hunter2",
        "password=hunter2",
        "name=a,password=hunter2,iterations=1",
        "name=a",
    ] {
        let error = parse_add_scram(&format!("SCRAM-SHA-512=[{fields}]")).unwrap_err();
        assert!(!error.reason.contains("hunter2"));
    }
}

#[test]
fn a_stray_character_in_add_scram_is_ignored_or_named() {
    for (fields, password, warning) in [
        ("name=a ,password=p", "p", "None"),
        (" name =\u{a0}a\t, password=p, ", "p", "None"),
        (r#"name= "a" , password= "p"q" "#, "p\"q", "None"),
        (r#"name="a",password=p "#, "p ", "ends with a space"),
        ("password= p,name=a", " p", "begins with a space"),
        ("name=a,password=p\u{200b}", "p\u{200b}", "U+200B"),
        ("name=a,password='p'", "'p'", "quotation marks"),
    ] {
        let text = format!("SCRAM-SHA-256 = [salt=c2FsdA== ,{fields}]");
        let (name, mechanism, credential) = parse_add_scram(&text).expect(fields);
        let expected = ScramCredential::from_password(mechanism, &password.into(), b"salt", 4096);
        assert_eq!((name.as_str(), credential), ("a", expected.unwrap()));
        let found = format!("{:?}", add_scram_warning(&text));
        assert!(found.contains(warning), "{fields}: {found}");
    }
}

#[test]
fn variables_are_replaced_once() {
    let provider = |name: &str, path: Option<&str>, key: &str| match (name, path, key) {
        ("file", Some("/s"), "k") => Ok(Some("${env:A}".to_owned())),
        ("env", None, "A") => Ok(Some("a".to_owned())),
        ("env", ..) => Err("not set".to_owned()),
        _ => Ok(None),
    };
    let result = substitute("${env:A} ${file:/s:k} ${x:y} ${z} ${", &provider);
    assert_eq!(result.unwrap(), "a ${env:A} ${x:y} ${z} ${");
    assert_eq!(substitute("${env:B}", &provider), Err("not set".into()));
}

#[test]
fn a_variable_never_becomes_a_password() {
    for (password, is_refused) in [
        ("${env:hunter2}", true),
        ("${vault:a/b:hunter2}", true),
        ("a${b:hunter2", false),
        ("$hunter2:{}", false),
    ] {
        let module = format!("{PLAIN} required user_a=\"{password}\";");
        for error in [
            listener(&format!("sasl.jaas.config={module}"), None).err(),
            listener("", Some(&format!("KafkaServer {{ {module} }};"))).err(),
            jaas(&format!("required username=a password=\"{password}\";")).err(),
            client(&format!("sasl.oauthbearer.client.secret={password}")).err(),
            parse_add_scram(&format!("SCRAM-SHA-256=[name=a,password={password}]")).err(),
        ] {
            let error = format!("{error:?}");
            assert_eq!(error.contains("not replaced"), is_refused, "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
