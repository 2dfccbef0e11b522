//! Each tool's export gives the right samples, or a message that names the problem.

use timeseries::{Options, read, read_text};

#[test]
fn a_series_is_read_as_spreadsheets_save_it() {
    for text in [
        "timestamp,value\n1970-01-02,1.5\n1970-01-13,2000\n",
        "sep=;\r\nLoad of 1970;\r\n\r\nZeit;Wert\r\n02/01/1970;1,5\r\n;\r\n13/01/1970;2.000\r\n",
        "# exported\r1/2/1970\t1.5\r1/13/1970\t2,000",
        "value,timestamp\n1.5,1970-01-02\n2000,1970-01-13",
        "host,value,timestamp\na,\"1,5\",86400\nb,2000,1036800\n",
        "25581,2000\n25570,1.5",
        ",when,cost\n0,1970-01-02,$1.50\n1,1970-01-13,\"$2,000.00\"",
        "Date,Time,load\n1970-01-02,00:00,1.5\nDate,Time,load\n1970-01-13,12:00 AM,2000",
    ] {
        let export = read(text, &Options::default()).unwrap();
        let samples =
            export.series().flat_map(|(_, indexes)| indexes).map(|index| export.samples()[*index as usize]);
        let samples: Vec<_> = samples.map(|sample| (sample.unix_seconds(), sample.value)).collect();
        assert_eq!(samples, [(86_400, 1.5), (12 * 86_400, 2000.0)], "{text}");
        assert_eq!((export.series().count(), export.warnings.len()), (1, 0), "{text}");
    }
}

#[test]
fn several_series_are_kept_apart_and_put_in_time_order() {
    for text in [
        "\u{feff}\"Time\",\"a\",\"b\"\n2024-03-01 10:05:00,2%,4 ms\n2024-03-01 10:00:00,1%,3 ms",
        "Series;Time;Value\na;30;2\nb;21;3\na;20;1\nb;31;4",
        "timestamp,host,unit,value\n1,a,x,1\n1,b,x,3\n2,b,x,4\n2,a,x,2",
        "Id,m1,m2\nStatusCode,Complete,Complete\nMessages,,\nFull label,x a,x b\nLabel,a,b\n2024/03/01 10:00:00,1,3\n2024/03/01 10:05:00,2,4",
        r#"{"status":"success","data":{"resultType":"matrix","result":[
            {"metric":{"__name__":"a"},"values":[[1.25,"1"],[1.5,"2"]]},{"metric":{"__name__":"b"},"values":[[1,"3"],[2,"4"]]}]}}"#,
        r#"{"MetricDataResults":[{"Id":"m","Label":"a","Timestamps":[2],"Values":[2]},
            {"Id":"n","Label":"b","Timestamps":[2,1],"Values":[4,3]},{"Id":"m","Label":"a","Timestamps":[1],"Values":[1]}]}"#,
        r#"{"Label":"CPU","Datapoints":[{"Timestamp":"2024-03-01T10:05:00+00:00","a":2,"ExtendedStatistics":{"b":4},"Unit":"Percent"},
            {"Timestamp":"2024-03-01T10:00:00Z","a":1,"ExtendedStatistics":{"b":3},"Unit":"Percent"}]}"#,
        r#"[{"schema":{"fields":[{"type":"time"},{"name":"a","type":"number"},{"name":"b","type":"number"}]},
            "data":{"values":[[1,2],[1,2],[3,4]]}}]"#,
    ] {
        assert_eq!(summary(text), "a [1.0, 2.0]; b [3.0, 4.0]", "{text}");
        let only_b = Options { series: Some("b".into()), ..Options::default() };
        assert_eq!(summary_with(text, &only_b), "b [3.0, 4.0]", "{text}");
    }
    assert_eq!(summary("Label,200,500\n2024-03-01,1,\n2024-03-02,2,3"), "200 [1.0, 2.0]; 500 [NaN, 3.0]");
    assert_eq!(summary("Time,a,a\n1,1,2"), "a [1.0]; a #2 [2.0]");
}

#[test]
fn mixed_units_are_converted() {
    for (first, second, expected) in [
        ("12 ms", "15ms", [12.0, 15.0]),
        ("950 ms", "1.5 mins", [0.95, 90.0]),
        ("512 KiB/s", "1 MiB/s", [524_288.0, 1_048_576.0]),
        ("999", "1.5 Mil", [999.0, 1.5e6]),
        ("1.5K req/s", "20 req/s", [1500.0, 20.0]),
        ("1", "20-", [1.0, -20.0]),
        ("0", "40%", [0.0, 40.0]),
        ("-$5", "($2K)", [-5.0, -2000.0]),
    ] {
        assert_eq!(summary(&format!("t,v\n1,{first}\n2,{second}")), format!("v {expected:?}"));
    }
}

#[test]
fn counters_fractions_of_seconds_and_ties_keep_their_order() {
    for text in [
        "t,v\n19999,1\n20000,2\n80000,3",
        "t,v\n2024-03-01 10:00:00.25,2\n2024-03-01 10:00:00.1,1\n2024-03-01 10:00:00.3,3",
        "t,v\n2024-03-01 10:01,3\n2024-03-01 10:00,2\n2024-03-01 10:00,1",
    ] {
        assert!(summary(text).starts_with("v [1.0, 2.0, 3.0]"), "{}", summary(text));
    }
}

#[test]
fn years_and_months_are_dates_and_a_counter_is_not() {
    for (text, expected) in [
        ("t,v\n1970,5\n1971,6", [0, 365 * 86_400]),
        ("sales,Year\n5,1970\n6,1971", [0, 365 * 86_400]),
        ("Report,Jan 1970\nt,v\n1970-01,5\n1970-02,6", [0, 31 * 86_400]),
        ("t,v\n197001,5\n197002,6", [0, 31 * 86_400]),
        ("Jan 1970,,\nt,v\n1,5\n1971,6", [1, 1971]),
    ] {
        let export = read(text, &Options::default()).unwrap();
        assert_eq!(Vec::from_iter(export.samples().iter().map(|it| it.unix_seconds())), expected, "{text}");
    }
}

#[test]
fn options_choose_the_columns() {
    let text = "start,end,core,load\n1,9,0,10\n1,9,1,30\n2,8,0,20";
    let options = |column: &str| Options {
        column: Some(column.into()),
        time_column: Some("end".into()),
        group_by: vec!["core".into()],
        ..Options::default()
    };
    for column in ["load", "LOAD", "4"] {
        assert_eq!(summary_with(text, &options(column)), "0 [20.0, 10.0]; 1 [30.0]");
    }
    assert!(summary_with(text, &options("5")).contains(r#"no column "5"; the file has "start", "end""#));
}

#[test]
fn what_is_ambiguous_or_unreadable_is_refused() {
    for (text, expected) in [
        ("t,v\n01/02/2024,1\n", "line 2: \"01/02/2024\" can be read in two ways"),
        ("2024-01-02;1,234\n", "--decimal"),
        ("2024-01-02,1,5\n", "line 1: several columns"),
        ("t,v\r\n\r\n2024-01-02,1,5\r\n", "line 3: 3 fields"),
        ("2024-01-02,1\n2024-01-03,x\n", "line 2: \"x\" is not a number"),
        ("2024-01-02,1\nTotal,1\n", "line 2: \"Total\" is not a timestamp"),
        ("t,v\n2024-01-02,#REF!\n2024-01-03,1\n", "line 2"),
        ("t,v\n1,5 ms\n2,5 MB", "line 3: the unit \"MB\""),
        ("timestamp,value\n", "no row"),
        (r#"{"status":"error","errorType":"bad_data","error":"too many points"}"#, "too many points"),
        (r#"{"data":{"result":[{"metric":{},"value":[1,"1"]}]}}"#, "range query"),
        (r#"{"Timestamps":[1,2],"Values":[1]}"#, "different numbers"),
        (r#"{"data":["#, "invalid JSON"),
    ] {
        let error = read(text, &Options::default()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn what_may_hide_an_anomaly_is_warned_of() {
    assert!(summary("1,5\n1,90\n2,5\n2,90").contains("repeated timestamps: 2"));
    assert!(summary("time,host,v\n1,a,5\n2,b,90\n3,a,5\n4,b,90").contains("--group-by \"host\""));
    assert!(summary("time,a,b\n1,5,1m 30s").contains("\"b\" is not scored"));
    assert!(summary("1,5\n2,+Inf").contains("infinite values"));
}

#[test]
fn excels_encodings_are_read_and_its_workbooks_are_named() {
    assert_eq!(read_text(&b"5 \xb5s"[..]).unwrap(), "5 \u{b5}s");
    assert_eq!(read_text(&b"\xff\xfe5\0"[..]).unwrap(), "5");
    assert!(read_text(&b"PK\x03\x04"[..]).unwrap_err().to_string().contains("as CSV"));
}

fn summary(text: &str) -> String {
    summary_with(text, &Options::default())
}

/// Each series with its values in time order, then the warnings; or the error.
fn summary_with(text: &str, options: &Options) -> String {
    let export = match read(text, options) {
        Ok(export) => export,
        Err(error) => return error.to_string(),
    };
    let series = export.series().map(|(name, indexes)| {
        let values: Vec<f64> = indexes.iter().map(|index| export.samples()[*index as usize].value).collect();
        format!("{name} {values:?}")
    });
    series.chain(export.warnings.iter().cloned()).collect::<Vec<_>>().join("; ")
}
