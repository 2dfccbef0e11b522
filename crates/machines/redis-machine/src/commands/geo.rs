//! Geospatial indexes: sorted sets whose scores are positions.

use super::sorted_set::members::{AddOptions, add_members};
use crate::args::{Keyword, Options, float};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::geohash::{Point, Shape};
use crate::number::{parse_f64, trim_fraction};
use crate::output::Output;
use crate::rights::Access;
use crate::spec::flag::{BLIND, GROWS, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{Element, Kind, SortedSet};
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("geoadd", -5, Keys::ONE, GROWS | BLIND, geoadd),
    Spec::read("geopos", -2, Keys::ONE, 0, geopos),
    Spec::read("geohash", -2, Keys::ONE, 0, geohash),
    Spec::read("geodist", -4, Keys::ONE, 0, geodist),
    Spec::read("geosearch", -7, Keys::ONE, 0, |view, args, out| list(view, args, out, Form::Search)),
    Spec::read("georadius_ro", -6, Keys::ONE, 0, |view, args, out| list(view, args, out, Form::Radius)),
    Spec::read("georadiusbymember_ro", -5, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Form::RadiusByMember)
    }),
    Spec::write("geosearchstore", -8, Keys::TWO, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, Form::SearchStore)
    }),
    Spec::write("georadius", -6, Keys::OptionalDestination(6), GROWS, |cx, args, out| {
        store(cx, args, out, Form::Radius)
    }),
    Spec::write("georadiusbymember", -5, Keys::OptionalDestination(5), GROWS, |cx, args, out| {
        store(cx, args, out, Form::RadiusByMember)
    }),
];

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
    let point = Point { longitude: float(longitude)?, latitude: float(latitude)? };
    if !point.is_valid() {
        return Err(Error::new(format_args!(
            "invalid longitude,latitude pair {:.6},{:.6}",
            point.longitude, point.latitude
        )));
    }
    Ok(point)
}

fn metres_per(unit: &[u8]) -> Result<f64> {
    match Keyword::new(unit).as_str() {
        "m" => Ok(1.0),
        "km" => Ok(1000.0),
        "ft" => Ok(0.3048),
        "mi" => Ok(1609.34),
        _ => Err(Error::new("unsupported unit provided. please use M, KM, FT, MI")),
    }
}

fn geoadd(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (mut add, mut options) = (AddOptions::default(), Options(&args[2..]));
    loop {
        if options.accept("nx") {
            add.only_new = true;
        } else if options.accept("xx") {
            add.only_existing = true;
        } else if options.accept("ch") {
            add.counts_changes = true;
        } else {
            break;
        }
    }
    let (places @ [_, ..], []) = options.0.as_chunks() else { return Err(Error::SYNTAX) };
    if add.only_new && add.only_existing {
        return Err(Error::SYNTAX);
    }
    let members = places
        .iter()
        .map(|[longitude, latitude, member]| Ok((*member, parse_point(longitude, latitude)?.to_score())));
    add_members(cx, args[1], &members.collect::<Result<Vec<_>>>()?, add, out)
}

fn position(set: Option<&SortedSet>, member: &[u8]) -> Option<Point> {
    set?.score(member).map(Point::from_score)
}

fn write_point(point: Point, out: &mut Output) {
    out.array(2);
    for degrees in [point.longitude, point.latitude] {
        let text = format!("{degrees:.17}");
        if out.is_resp3 {
            out.line(b',', trim_fraction(&text).as_bytes())
        } else {
            out.text(trim_fraction(&text))
        }
    }
}

fn geopos(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let set = view.get(args[1])?;
    out.array(args.len() - 2);
    for member in &args[2..] {
        match position(set, member) {
            Some(point) => write_point(point, out),
            None => out.null_array(),
        }
    }
    Ok(())
}

fn geohash(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let set = view.get(args[1])?;
    out.array(args.len() - 2);
    args[2..].iter().for_each(|member| out.optional(position(set, member).map(Point::to_geohash).as_deref()));
    Ok(())
}

fn geodist(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let unit = match args[4..] {
        [] => 1.0,
        [unit] => metres_per(unit)?,
        _ => return Err(Error::SYNTAX),
    };
    let set = view.get(args[1])?;
    match position(set, args[2]).zip(position(set, args[3])) {
        Some((from, to)) => out.text(&format!("{:.4}", from.distance(to) / unit)),
        None => out.null(),
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Radius,
    RadiusByMember,
    Search,
    SearchStore,
}

#[derive(Clone, Copy)]
enum Centre<'a> {
    At(Point),
    Member(&'a [u8]),
}

#[derive(Default)]
struct Query<'a> {
    source: &'a [u8],
    centre: Option<Centre<'a>>,
    /// The area, and the metres in its unit.
    area: Option<(Shape, f64)>,
    is_descending: Option<bool>,
    count: Option<usize>,
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_position: bool,
    destination: Option<&'a [u8]>,
    stores_distance: bool,
}

struct Found<'a> {
    member: Element<'a>,
    score: f64,
    /// In the query's unit.
    distance: f64,
}

fn parse_length(text: &[u8], what: &str) -> Result<f64> {
    let length = parse_f64(text).ok_or_else(|| Error::new(format_args!("need numeric {what}")))?;
    if length < 0.0 { Err(Error::new(format_args!("{what} cannot be negative"))) } else { Ok(length) }
}

fn parse_circle(options: &mut Options<'_>) -> Result<(Shape, f64)> {
    let (radius, unit) = (parse_length(options.bytes()?, "radius")?, metres_per(options.bytes()?)?);
    Ok((Shape::Circle { radius: radius * unit }, unit))
}

fn parse_box(options: &mut Options<'_>) -> Result<(Shape, f64)> {
    let (width, height) =
        (parse_length(options.bytes()?, "width")?, parse_length(options.bytes()?, "height")?);
    let unit = metres_per(options.bytes()?)?;
    Ok((Shape::Box { width: width * unit, height: height * unit }, unit))
}

impl<'a> Query<'a> {
    fn parse(args: &'a [&'a [u8]], form: Form) -> Result<Query<'a>> {
        let mut options = Options(&args[1..]);
        let destination = (form == Form::SearchStore).then(|| options.bytes()).transpose()?;
        let mut query = Query { destination, source: options.bytes()?, ..Query::default() };
        let is_radius = matches!(form, Form::Radius | Form::RadiusByMember);
        if is_radius {
            let first = options.bytes()?;
            query.centre = Some(if form == Form::Radius {
                Centre::At(parse_point(first, options.bytes()?)?)
            } else {
                Centre::Member(first)
            });
            query.area = Some(parse_circle(&mut options)?);
        }
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "withdist" => query.with_distance = true,
                "withhash" => query.with_hash = true,
                "withcoord" => query.with_position = true,
                "any" => query.takes_any = true,
                order @ ("asc" | "desc") => query.is_descending = Some(order == "desc"),
                "count" => query.count = Some(usize::try_from(options.integer()?).unwrap_or(0)),
                "storedist" if form == Form::SearchStore => query.stores_distance = true,
                mode @ ("store" | "storedist") if is_radius => {
                    (query.destination, query.stores_distance) = (Some(options.bytes()?), mode == "storedist")
                }
                "frommember" if query.centre.is_none() => {
                    query.centre = Some(Centre::Member(options.bytes()?))
                }
                "fromlonlat" if query.centre.is_none() => {
                    query.centre = Some(Centre::At(parse_point(options.bytes()?, options.bytes()?)?))
                }
                "byradius" if query.area.is_none() => query.area = Some(parse_circle(&mut options)?),
                "bybox" if query.area.is_none() => query.area = Some(parse_box(&mut options)?),
                _ => return Err(Error::SYNTAX),
            }
        }
        query.validate(&excerpt(args[0]))?;
        Ok(query)
    }

    fn validate(&self, command: &str) -> Result {
        Err(Error::new(
            if self.destination.is_some() && (self.with_distance || self.with_hash || self.with_position) {
                format!(
                    "STORE option in {command} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                )
            } else if self.centre.is_none() {
                format!("exactly one of FROMMEMBER or FROMLONLAT can be specified for {command}")
            } else if self.area.is_none() {
                format!("exactly one of BYRADIUS and BYBOX can be specified for {command}")
            } else if self.count == Some(0) {
                "COUNT must be > 0".to_owned()
            } else if self.takes_any && self.count.is_none() {
                "the ANY argument requires COUNT argument".to_owned()
            } else {
                return Ok(());
            },
        ))
    }

    fn run<'v>(&self, view: View<'v>) -> Result<Vec<Found<'v>>> {
        let (Some(set), Some(centre), Some((shape, unit))) =
            (view.get::<SortedSet>(self.source)?, self.centre, self.area)
        else {
            return Ok(Vec::new());
        };
        let centre = match centre {
            Centre::At(point) => point,
            Centre::Member(member) => position(Some(set), member)
                .ok_or(Error::fixed("ERR could not decode requested zset member"))?,
        };
        let rank = |bound: f64| set.count_below(bound, false);
        let area = shape.around(centre);
        let candidates =
            area.cover().into_iter().flat_map(|scores| set.range(rank(scores.start)..rank(scores.end)));
        let inside = candidates.filter_map(|(member, score)| {
            view.caller.spend(1, crate::long_script::ELEMENT_FUEL);
            let metres = area.distance_inside(Point::from_score(score))?;
            Some(Found { member, score, distance: metres / unit })
        });
        let count = self.count.unwrap_or(usize::MAX);
        let mut found: Vec<_> = inside.take(if self.takes_any { count } else { usize::MAX }).collect();
        if self.is_descending.is_some() || (self.count.is_some() && !self.takes_any) {
            found.sort_by(|left, right| left.distance.total_cmp(&right.distance));
        }
        if self.is_descending == Some(true) {
            found.reverse();
        }
        found.truncate(count);
        Ok(found)
    }
}

fn list(view: View<'_>, args: &[&[u8]], out: &mut Output, form: Form) -> Result {
    let query = Query::parse(args, form)?;
    if query.destination.is_some() {
        return Err(Error::SYNTAX);
    }
    let found = query.run(view)?;
    let extras =
        usize::from(query.with_distance) + usize::from(query.with_hash) + usize::from(query.with_position);
    out.array(found.len());
    for Found { member, score, distance } in found {
        if extras > 0 {
            out.array(1 + extras);
        }
        out.bulk(&member);
        if query.with_distance {
            out.text(&format!("{distance:.4}"));
        }
        if query.with_hash {
            out.integer(score as i64);
        }
        if query.with_position {
            write_point(Point::from_score(score), out);
        }
    }
    Ok(())
}

fn store(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, form: Form) -> Result {
    let query = Query::parse(args, form)?;
    let Some(destination) = query.destination else { return list(cx.view(), args, out, form) };
    cx.caller.check_key(Access::Write, destination)?;
    let members = query.run(cx.view())?.into_iter();
    let result = SortedSet::of_distinct(
        members.map(|found| (found.member, if query.stores_distance { found.distance } else { found.score })),
    );
    out.count(result.len());
    cx.store(
        destination,
        result.into_value(),
        Class::SortedSet,
        if form == Form::SearchStore { "geosearchstore" } else { "georadiusstore" },
    )
}
