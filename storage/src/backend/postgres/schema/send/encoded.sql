(encoded_call bytea) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    target_length int;
    key_length int;
    target bytea;
    now_ms bigint := floor(date_part('epoch', clock_timestamp()) * 1000);
    -- A varint of protobuf, which has six bytes until 2109.
    sent bytea := substr(int8send(
        (now_ms & 127 | 128) << 40 | ((now_ms >> 7 & 127 | 128) << 32) | ((now_ms >> 14 & 127 | 128) << 24)
            | ((now_ms >> 21 & 127 | 128) << 16) | ((now_ms >> 28 & 127 | 128) << 8) | (now_ms >> 35)
    ), 3);
BEGIN
    IF (substr(encoded_call, 1, 8) = decode('474d4301', 'hex') || int4send(length(encoded_call))) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'gristmill_send_encoded: the value is not an encoded call',
            HINT = 'Bind all bytes of EncodedCall::as_bytes as a bytea.';
    END IF;
    target_length := get_byte(encoded_call, 8) * 256 + get_byte(encoded_call, 9);
    key_length := get_byte(encoded_call, 10) * 256 + get_byte(encoded_call, 11);
    target := substr(encoded_call, 13, target_length);

    IF key_length > 0 THEN
        IF key_length > 1001 THEN
            RAISE invalid_parameter_value
                USING MESSAGE = 'gristmill_send: the key and the method have more than 1,000 bytes together',
                    HINT = 'Use a hash of the key.';
        END IF;
        INSERT INTO gristmill_rows VALUES (
            'A'::bytea || target || 'gristmill/sent'::bytea || decode('00', 'hex')
                || substr(encoded_call, 13 + target_length, key_length),
            decode('08', 'hex') || sent
        ) ON CONFLICT DO NOTHING;
        IF NOT FOUND THEN
            RETURN FALSE;
        END IF;
    END IF;

    -- The id and the time are fields 5 and 6 of the stored call.
    INSERT INTO gristmill_rows VALUES (
        'Q'::bytea || target || int8send(nextval('gristmill_appended')),
        substr(encoded_call, 13 + target_length + key_length)
            || decode('2a10', 'hex') || uuid_send(gen_random_uuid()) || decode('30', 'hex') || sent
    );
    RETURN TRUE;
END $$
