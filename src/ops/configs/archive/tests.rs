//! Real exports of Nacos, and zips that must be rejected.

use super::*;

const LIMITS: ArchiveLimits = ArchiveLimits {
    bytes: 4 << 20,
    ..ArchiveLimits::UPLOAD
};

fn parse(bytes: &[u8]) -> Result<ConfigArchive, ArchiveError> {
    read(
        bytes,
        "dev",
        &ChangedBy::default(),
        LIMITS,
        &RequestMemory::default(),
    )
}

fn zipped(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in files {
        zip.start_file(
            name,
            SimpleFileOptions::default().compression_level(Some(1)),
        )
        .expect("written");
        zip.write_all(bytes).expect("written");
    }
    zip.finish().expect("written").into_inner()
}

#[test]
fn the_exports_of_nacos_are_read_and_written_again() {
    let long = "a long description that goes on and on, so that the writer of the index has to \
                fold it into a second line";
    let described = [
        Some(r#"limits: "main" # of the shop"#),
        Some("库存"),
        Some(long),
    ];

    for (zip, format, descriptions) in [
        (
            &include_bytes!("../fixtures/2.5.1-export.zip")[..],
            IndexFormat::Lines,
            [None; 3],
        ),
        (
            include_bytes!("../fixtures/2.5.1-exportV2.zip"),
            IndexFormat::Yaml,
            described,
        ),
        (
            include_bytes!("../fixtures/3.0.3-export.zip"),
            IndexFormat::Yaml,
            described,
        ),
    ] {
        let ConfigArchive {
            configs,
            unrecognized,
        } = parse(zip).expect("readable");

        let shown = configs.iter().map(
            |Config {
                 key,
                 attributes,
                 content,
                 ..
             }| {
                format!(
                    "{key} {} {} {:?}",
                    attributes.format.name(),
                    attributes.app.as_deref().unwrap_or(""),
                    content.text()
                )
            },
        );
        let expected = [
            r#"dev:DEFAULT_GROUP:app.yaml yaml shop "server:\n  port: 8080\n""#,
            r#"dev:STOCK:db.v2.properties properties stock "name=库存\r\nsize=5""#,
            r#"dev:STOCK:123 text  "plain""#,
        ];
        assert_eq!(
            (shown.collect::<Vec<_>>(), unrecognized.len()),
            (expected.map(String::from).to_vec(), 0)
        );
        assert!(
            configs
                .iter()
                .map(|config| config.attributes.description.as_deref())
                .eq(descriptions)
        );

        assert_eq!(
            parse(&write(&configs, format).expect("written"))
                .expect("readable")
                .configs,
            configs
        );
    }
}

#[test]
fn a_damaged_zip_is_rejected_or_has_the_same_contents() {
    let zip = include_bytes!("../fixtures/2.5.1-exportV2.zip");
    let contents = |archive: ConfigArchive| {
        archive
            .configs
            .into_iter()
            .map(|config| config.md5)
            .collect::<Vec<_>>()
    };
    let original = contents(parse(zip).expect("readable"));
    for at in 0..zip.len() {
        assert!(parse(&zip[..at]).is_err(), "cut at {at}");
        let mut damaged = zip.to_vec();
        damaged[at] ^= 0x10;
        assert!(
            parse(&damaged)
                .map(contents)
                .unwrap_or_default()
                .iter()
                .all(|md5| original.contains(md5)),
            "at {at}"
        );
    }
}

#[test]
fn bad_names_and_contents_are_rejected() {
    for (name, bytes) in [
        ("../a", &b"x"[..]),
        ("g/../../a", b"x"),
        ("/a", b"x"),
        ("g/a b", b"x"),
        ("g/a", b"\xff"),
        (".metadata.yml", b"metadata: ["),
        ("export/.metadata.yml", b"metadata: []"),
    ] {
        let error = parse(&zipped(&[("g/good", b"x"), (name, bytes)]))
            .expect_err(name)
            .to_string();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn a_zip_that_unpacks_to_too_much_is_rejected() {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let mut one =
        ZipArchive::new(Cursor::new(zipped(&[("g/a", &vec![b' '; 1 << 20])]))).expect("readable");
    for number in 0..=LIMITS.bytes >> 20 {
        zip.raw_copy_file_rename(one.by_index(0).expect("a file"), format!("g/{number}"))
            .expect("written");
    }
    assert!(matches!(
        parse(&zip.finish().expect("written").into_inner()),
        Err(ArchiveError::TooLarge(_))
    ));
}

#[test]
fn a_config_the_index_and_the_number_of_files_are_limited() {
    let limits = ArchiveLimits {
        files: 2,
        config_bytes: 3,
        ..LIMITS
    };
    let rejection = |files: &[(&str, &[u8])]| {
        let memory = RequestMemory::default();
        let archive = read(
            &zipped(files),
            "dev",
            &ChangedBy::default(),
            limits,
            &memory,
        );
        archive
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    };

    assert_eq!(rejection(&[("g/a", b"123"), (".meta.yml", b"a=\nb=")]), "");
    assert_eq!(rejection(&[("g/a", b"123"), ("no config", b"1234")]), "");
    assert!(rejection(&[("g/a", b"1234")]).contains("more than 3 bytes"));
    assert!(
        rejection(&[("g/a", b"1"), ("g/b", b"1"), ("g/c", b"1")]).contains("more than 2 files")
    );
    assert!(rejection(&[(".meta.yml", b"a=\nb=\nc=")]).contains("more than 2 files"));
    let long_index = [b' '; 2 * INDEX_ENTRY_BYTES + 1];
    assert!(rejection(&[(".meta.yml", &long_index)]).contains("more than 4096 bytes"));
}

#[test]
fn no_file_is_left_out_silently_and_macos_adds_no_config() {
    let zip = zipped(&[
        ("g/a", b"1"),
        ("g/b", b"2"),
        ("g/empty", b""),
        ("g/.DS_Store", b"x"),
        ("__MACOSX/._g", b"x"),
    ]);
    let archive = parse(&zip).expect("readable");
    assert_eq!((archive.configs.len(), archive.unrecognized.len()), (2, 3));
    let mut twice = zip.clone();
    (0..zip.len())
        .filter(|at| zip[*at..].starts_with(b"g/b"))
        .for_each(|at| twice[at + 2] = b'a');
    assert!(matches!(parse(&twice), Err(ArchiveError::Directory)));
}

#[test]
fn the_old_index_may_have_any_line_endings() {
    let index = "\u{feff}g.a.app=one\rg.b.app=two\r\ng.c.app=three\n";
    let zip = zipped(&[
        ("g/a", b"1"),
        ("g/b", b"2"),
        ("g/c", b"3"),
        (".meta.yml", index.as_bytes()),
    ]);

    let configs = parse(&zip).expect("readable").configs;
    let apps = Vec::from_iter(
        configs
            .iter()
            .map(|config| config.attributes.app.as_deref()),
    );
    assert_eq!(apps, [Some("one"), Some("two"), Some("three")]);
}

const INDEX: &[u8] = b"metadata: [{group: g, dataId: a, type: json}]";

#[test]
fn paths_may_be_written_as_any_zip_tool_does() {
    for (index, config) in [
        (".metadata.yml", "g\\a"),
        ("./.metadata.yml", "./g/a"),
        ("export/.metadata.yml", "export/g/a"),
        (".\\export\\.metadata.yml", ".\\export\\g\\a"),
    ] {
        let files = [(index, INDEX), (config, b"1"), ("__MACOSX/x/g/._a", b"x")];
        let archive = parse(&zipped(&files)).expect(config);
        archive.check_complete().expect(config);

        assert_eq!(archive.configs.len(), 1, "{config}");
        assert_eq!(archive.configs[0].key.to_string(), "dev:g:a");
        assert_eq!(archive.configs[0].attributes.format, ConfigFormat::Json);
    }

    let twice = zipped(&[("g/a", b"1"), ("g\\a", b"2")]);
    assert!(matches!(parse(&twice), Err(ArchiveError::Directory)));
}

#[test]
fn only_files_without_an_effect_may_be_left_out() {
    let check = |name, content: &[u8]| {
        let zip = zipped(&[(".metadata.yml", INDEX), ("g/a", b"1"), (name, content)]);
        parse(&zip).expect(name).check_complete()
    };

    for name in [
        "README.md",
        "g/.gitkeep",
        ".git/config",
        ".git/refs/x",
        ".namespace",
    ] {
        check(name, b"dev\r\n").expect(name);
    }
    for (name, cause) in [
        ("g/added", "does not list it"),
        ("stray.YML", "has no group"),
        ("export/g/b", "\"export\" and \"g\" is extra"),
        ("g/.b.yaml", "hidden"),
        (".namespace", "does not name the namespace"),
        ("g/.namespace", "declaration of the namespace"),
    ] {
        let error = check(name, b"prod").expect_err(name).to_string();
        assert!(error.contains(name) && error.contains(cause), "{error}");
    }

    let empty = parse(&zipped(&[("g/a", b"")])).expect("readable");
    assert!(empty.check_complete().is_err());
}
