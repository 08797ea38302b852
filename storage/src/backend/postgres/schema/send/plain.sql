(
    kind text, name text, method text, arguments json DEFAULT '{}',
    queue text DEFAULT NULL, unique_key text DEFAULT NULL
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    zero CONSTANT bytea := decode('00', 'hex');
    kind_bytes bytea := convert_to(kind, 'UTF8');
    name_bytes bytea := convert_to(name, 'UTF8');
    method_bytes bytea := convert_to(method, 'UTF8');
    -- A member recognizes JSON by its first byte.
    message bytea := convert_to(ltrim(arguments::text, ' ' || chr(9) || chr(10) || chr(13)), 'UTF8');
    queue_bytes bytea := convert_to(queue, 'UTF8');
    -- The key is cut where its length still fits the header, and is still rejected.
    key_bytes bytea := COALESCE(method_bytes || zero || substr(convert_to(unique_key, 'UTF8'), 1, 1024), '');
    hashed bytea := int8send(length(kind_bytes)) || kind_bytes || int8send(length(name_bytes)) || name_bytes;
    slot int := 5;
    problem text;
    target bytea;
    fields bytea[];
    size int;
    stored_call bytea := '';
BEGIN
    problem := CASE
        WHEN (kind <> '' AND name <> '' AND method <> '') IS NOT TRUE
            THEN 'the kind, the name and the method must not be null or empty'
        WHEN length(kind_bytes) + length(name_bytes) > 1024
            THEN 'the kind and the name have more than 1,024 bytes together'
        WHEN kind ~ '^(topic$|gristmill($|[/:]))' THEN format('the kind %L is reserved', kind)
        WHEN length(method_bytes) > 255 OR method ~ '[+/[:space:]]'
            THEN format('%L is not the name of a method', left(method, 300))
        WHEN json_typeof(arguments) IS DISTINCT FROM 'object'
            THEN 'the arguments must be a JSON object, with a field for each parameter of the method'
        WHEN length(message) > 65536
            THEN format('the arguments have %s bytes; the limit is 65536, so pass an id instead', length(message))
        WHEN length(queue_bytes) > 1024 THEN 'the name of the queue has more than 1,024 bytes'
    END;
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'gristmill_send: ' || problem;
    END IF;

    -- The slot is the lowest four bits of the grain's FNV-1a hash. They depend only on those of each byte.
    FOR at IN 0 .. length(hashed) - 1 LOOP
        slot := ((slot # get_byte(hashed, at)) * 3) & 15;
    END LOOP;
    target := set_byte(zero, 0, slot) || kind_bytes || zero || name_bytes || zero;

    -- Fields 1 to 4 of the stored call. Protobuf allows padding, so each length is a varint of three bytes.
    fields := ARRAY[kind_bytes, name_bytes, method_bytes, message];
    FOR tag IN 1 .. 4 LOOP
        size := length(fields[tag]);
        stored_call := stored_call || set_byte(zero, 0, tag * 8 + 2)
            || set_byte(zero, 0, size & 127 | 128) || set_byte(zero, 0, size >> 7 & 127 | 128)
            || set_byte(zero, 0, size >> 14) || fields[tag];
    END LOOP;
    -- Field 22, which has the queue in its field 4. These lengths have two bytes.
    IF queue IS NOT NULL THEN
        size := length(queue_bytes);
        stored_call := stored_call
            || decode('b201', 'hex') || set_byte(zero, 0, (size + 3) & 127 | 128) || set_byte(zero, 0, (size + 3) >> 7)
            || decode('22', 'hex') || set_byte(zero, 0, size & 127 | 128) || set_byte(zero, 0, size >> 7)
            || queue_bytes;
    END IF;

    RETURN gristmill_send_encoded(
        decode('474d4301', 'hex') || int4send(12 + length(target) + length(key_bytes) + length(stored_call))
            || int2send(length(target)::int2) || int2send(length(key_bytes)::int2)
            || target || key_bytes || stored_call
    );
END $$
