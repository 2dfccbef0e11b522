//! Generates a typed client for each service. The macros and types that it names are in `etcd-proto`.

use prost_build::{Method, Service, ServiceGenerator};

pub struct Generator;

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, output: &mut String) {
        let Service { name, package, proto_name, methods, .. } = &service;
        let mut functions = String::new();
        for method in methods {
            let path = format!("/{package}.{proto_name}/{}", method.proto_name);
            method.comments.append_with_indent(0, &mut functions);
            functions += &function(method, &path);
            if !method.client_streaming && !method.server_streaming {
                *output += &unary(method, &path);
            }
        }
        *output += &format!(
            "#[derive(Clone, Debug)]
            pub struct {name}Client(crate::Grpc);
            crate::typed_client!({name}Client);
            impl {name}Client {{ {functions} }}"
        );
    }
}

/// These functions are not generic, so each message's codec is compiled once, in `etcd-proto`.
fn unary(Method { input_type, output_type, .. }: &Method, path: &str) -> String {
    format!(
        "impl crate::Unary for {input_type} {{
            type Response = {output_type};
            const PATH: &'static str = {path:?};
            fn to_bytes(&self) -> ::bytes::Bytes {{ crate::encode(self) }}
            fn decode_response(bytes: ::bytes::Bytes) -> ::tonic::Result<{output_type}> {{ crate::decode(bytes) }}
        }}"
    )
}

fn function(method: &Method, path: &str) -> String {
    let (name, input, output) = (&method.name, &method.input_type, &method.output_type);
    let single = format!("impl ::tonic::IntoRequest<{input}>");
    let stream = format!("crate::Streaming<{output}>");
    let (request, response, call) = match (method.client_streaming, method.server_streaming) {
        (false, false) => (single, output.clone(), "unary(request.into_request())".to_owned()),
        (false, true) => (single, stream, format!("server_streaming({path:?}, request.into_request())")),
        (true, true) => (
            format!("impl ::tonic::IntoStreamingRequest<Message = {input}>"),
            stream,
            format!("bidirectional({path:?}, request.into_streaming_request())"),
        ),
        (true, false) => {
            panic!("{path} streams only its requests, which `etcd_proto::Grpc` does not support")
        }
    };
    format!("pub fn {name}(&mut self, request: {request}) -> crate::Call<{response}> {{ self.0.{call} }}\n")
}
