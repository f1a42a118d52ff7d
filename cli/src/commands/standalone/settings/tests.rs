use super::*;

fn read(file: (&str, &str), variables: &[(&str, &str)]) -> Result<Settings, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(file.0), file.1).unwrap();
    let paths = [
        ("CONFIG_FILE", "rabbitmq"),
        ("CONFIG_FILES", "none"),
        ("ADVANCED_CONFIG_FILE", "none"),
        ("CONF_ENV_FILE", "none"),
        ("ENABLED_PLUGINS_FILE", "none"),
    ];
    let paths = paths.map(|(name, path)| (format!("RABBITMQ_{name}"), dir.path().join(path).display().to_string()));
    let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let sources = Sources::read(paths.into_iter().chain(variables).collect());
    sources
        .and_then(|sources| Settings::new(sources, Path::new("/data/understudy")))
        .map_err(|error| format!("{error:#}"))
}

fn conf(text: &str) -> Result<Settings, String> {
    read(("rabbitmq.conf", text), &[])
}

#[test]
fn variables_override_the_file_and_the_rest_is_named_without_its_value() {
    let text = "\u{feff}# users\r\ndefault_user = file\r\n\tdefault_pass='a#$(WORD)' # quoted\r\nheartbeat = 30 # s\r\nchannel_max=0";
    let variables = [
        ("RABBITMQ_DEFAULT_USER", "app"),
        ("RABBITMQ_DEFAULT_VHOST", ""),
        ("RABBITMQ_ERLANG_COOKIE", "x"),
        ("WORD", "b"),
    ];
    let settings = read(("rabbitmq.conf", text), &variables).unwrap();
    assert_eq!((settings.default_login(), settings.vhost.as_str()), (Some(("app", "a#b")), "/"));
    assert_eq!(settings.warnings, ["these settings are ignored: RABBITMQ_ERLANG_COOKIE, heartbeat"]);
    assert_eq!(settings.broker_arguments(Vec::new()), ["--channel-max=65535", "--dual-stack"]);
    assert_eq!(settings.broker_arguments(vec!["--channel-max=7".into()]), ["--dual-stack", "--channel-max=7"]);
}

#[test]
fn guest_exists_only_where_rabbitmq_would_create_it_or_it_is_asked_for() {
    for (text, expected) in [
        ("", Some(("guest", "guest"))),
        ("management.load_definitions = /d.json", None),
        ("load_definitions = /d.json", None),
        ("definitions.import_backend = local_filesystem\ndefinitions.local.path = /d.json", None),
        ("load_definitions = /d.json\ndefault_user = app\ndefault_pass = secret", Some(("app", "secret"))),
    ] {
        let settings = conf(text).unwrap();
        assert_eq!(settings.default_login(), expected, "{text}");
        assert_eq!(settings.definitions.len(), usize::from(!text.is_empty()));
    }
}

#[test]
fn erlang_terms_and_arguments_give_the_user_and_the_definitions() {
    let terms = r#"[{rabbit, [{default_user, <<"app">>}, {default_pass, <<"5%">>}]},
        %% {default_user, <<"old">>}
        {rabbitmq_management, [{load_definitions, "/d.json"}]}]."#;
    let settings = read(("rabbitmq.config", terms), &[]).unwrap();
    assert_eq!((settings.default_login(), &settings.definitions[..]), (Some(("app", "5%")), &["/d.json".into()][..]));
    for arguments in [r#"-rabbitmq_management load_definitions "/d.json""#, r#"-rabbit load_definitions \"/d.json\""#] {
        let settings = read(("rabbitmq.conf", ""), &[("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", arguments)]).unwrap();
        assert_eq!(settings.definitions, [Path::new("/d.json")]);
        assert_eq!(settings.default_login(), None);
    }
}

#[test]
fn tls_can_replace_plaintext_and_require_certificates() {
    let options = ["certfile=c", "keyfile=k", "cacertfile=a", "verify=verify_peer", "fail_if_no_peer_cert=true"];
    let options = options.map(|option| format!("ssl_options.{option}\n")).concat();
    let settings =
        conf(&format!("{options}listeners.tcp = none\nlisteners.ssl.1 = 5671\nlisteners.ssl.2 = :::5671")).unwrap();
    assert_eq!(settings.ports.amqp, None);
    let expected = "--amqps-listen=0.0.0.0:5671 --amqps-cert=c --amqps-key=k --amqps-client-ca=a --amqps-client-certificates=required";
    assert_eq!(settings.flags.join(" "), expected);
}

#[test]
fn mistakes_and_unsafe_omissions_are_refused_with_their_place() {
    for (text, expected) in [
        ("\ndefault_user guest", "line 2 is not of the form KEY = VALUE"),
        ("default_pass = $(UNSET)", "line 1: the variable UNSET is not set"),
        ("default_pass =", "the default password is empty"),
        ("listeners.tcp.default = 70000", "expected PORT or IP:PORT"),
        ("listeners.tcp.a = 1\nlisteners.tcp.b = 2", "only one is supported"),
        ("listeners.ssl.default = 5671", "needs ssl_options.certfile"),
        ("consumer_timeout = 1h", "consumer_timeout is \"1h\"; expected a whole number"),
        ("loopback_users.guest = true", "could log in from any host"),
        ("auth_backends.1 = ldap", "only stored users and tokens"),
    ] {
        let error = conf(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
    let with_base = |base| read(("rabbitmq.conf", "loopback_users = none"), &[("RABBITMQ_MNESIA_BASE", base)]);
    assert!(with_base("/data").is_ok());
    assert!(with_base("/other").unwrap_err().contains("set UNDERSTUDY_DIR=/other/understudy"));
}

#[test]
fn restrictions_are_applied_or_refused() {
    let text = "listeners.tcp.default = 127.0.0.1:1\nauth_mechanisms.1 = EXTERNAL\nauth_mechanisms.2 = ANONYMOUS";
    let settings = read(("rabbitmq.conf", text), &[("RABBITMQ_NODE_PORT", "2")]).unwrap();
    assert_eq!(
        (settings.ports.amqp, settings.flags),
        ("127.0.0.1:2".parse().ok(), vec!["--sasl-mechanisms=EXTERNAL".into()])
    );
    for term in [
        r#"{loopback_users, [<<"guest">>]}"#,
        r#"{tcp_listeners, [{"127.0.0.1", 5672}]}"#,
        "{auth_backends, [rabbit_auth_backend_ldap]}",
        r#"{default_pass, <<"a\\b">>}"#,
    ] {
        assert!(read(("rabbitmq.config", term), &[]).unwrap_err().contains("move it to rabbitmq.conf"), "{term}");
    }
    read(("rabbitmq.config", "{loopback_users, []}, {tcp_listeners, [5672]} % {auth_mechanisms, []}"), &[]).unwrap();
}

#[test]
fn a_pattern_and_the_shell_file_give_settings() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path("users.conf"), "default_pass = secret").unwrap();
    let shell = "export DEFAULT_USER=\"app\" # name\nNODENAME=rabbit@$HOSTNAME\nRABBITMQ_NODE_IP_ADDRESS=127.0.0.1";
    std::fs::write(path("env"), shell).unwrap();
    let with = |pattern| {
        read(
            ("rabbitmq.conf", ""),
            &[("RABBITMQ_CONFIG_FILES", &path(pattern)), ("RABBITMQ_CONF_ENV_FILE", &path("env"))],
        )
    };
    let settings = with("*.conf").unwrap();
    assert_eq!(
        (settings.default_login(), settings.ports.amqp),
        (Some(("app", "secret")), "127.0.0.1:5672".parse().ok())
    );
    assert!(settings.warnings[0].contains("ignored: line 2 of"));
    assert!(with("u*.conf").unwrap_err().contains("not supported"));
}
